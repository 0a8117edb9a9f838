"""Caches: a value is stored, read back and incremented, and it expires.

In a cluster, redis-py refuses MGET and the like for keys of several slots. Libraries that use them fail there with any
server, so their functions for several keys are left out.
"""

import http.server
import threading

import aiocache
import cashews
import dogpile.cache
import django
import flask
import flask_caching
import redis
import requests_cache
from aiocache.serializers import PickleSerializer
from django.conf import settings
from django.core.cache import caches
from dogpile.cache.api import NO_VALUE

from features import Server, at_once, equal, feature, until, until_async

DJANGO, DJANGO_REDIS = 'django.core.cache.backends.redis.RedisCache', 'django_redis.cache.RedisCache'


def alias(backend, database=0):
    """Returns Django's settings for a cache."""
    return {'BACKEND': backend, 'LOCATION': Server.url(database), 'KEY_PREFIX': f'{backend} {Server.run}'}


settings.configure(
    CACHES={'default': alias(DJANGO), 'database 1': alias(DJANGO, 1), 'django-redis': alias(DJANGO_REDIS)},
    SESSION_ENGINE='django.contrib.sessions.backends.cache',
)
django.setup()


def use_django_cache(cache):
    """Uses the interface that all Django caches have."""
    pairs = {f'pair-{index}': {'index': index, 'text': 'ü'} for index in range(20)}
    equal(cache.get('a', 'nothing'), 'nothing')
    cache.set('a', [1, 2.5, None])
    equal(cache.get('a'), [1, 2.5, None])
    equal((cache.add('a', 'other'), cache.add('b', 'new')), (False, True))
    equal((cache.get('a'), cache.get('b')), ([1, 2.5, None], 'new'))
    cache.set_many(pairs)
    equal(cache.get_many([*pairs, 'absent']), pairs)
    cache.delete_many(list(pairs)[1:])
    equal(cache.get_many(pairs), {'pair-0': pairs['pair-0']})
    cache.set('count', 40)
    equal((cache.incr('count'), cache.decr('count', 11)), (41, 30))
    equal(cache.get_or_set('computed', lambda: 'once'), 'once')
    equal(cache.get_or_set('computed', lambda: 'twice'), 'once')
    equal((cache.touch('a', 1), cache.touch('absent', 1)), (True, False))
    until('a value expires', lambda: cache.get('a') is None)
    equal((cache.delete('b'), cache.delete('b')), (True, False))


@feature('Django cache')
def django_cache(_):
    use_django_cache(caches['default'])


@feature('Django cache in database 1')
def django_cache_in_database_1(server):
    use_django_cache(caches['database 1'])
    key = f'{server.prefix}:which'
    zero, one = redis.Redis.from_url(server.url()), redis.Redis.from_url(server.url(1))
    zero.set(key, 'zero')
    equal(one.get(key), None)
    one.set(key, 'one')
    equal((zero.get(key), one.get(key)), (b'zero', b'one'))


@feature('django-redis')
def django_redis_cache(_):
    cache = caches['django-redis']
    use_django_cache(cache)
    cache.set_many({f'user:{index}': index for index in range(30)}, timeout=100)
    equal(sorted(cache.keys('user:*')), sorted(f'user:{index}' for index in range(30)))
    equal(sorted(cache.iter_keys('user:1?')), [f'user:{index}' for index in range(10, 20)])
    equal(0 < cache.ttl('user:1') <= 100, True)
    equal((cache.persist('user:1'), cache.ttl('user:1')), (True, None))
    equal((cache.delete_pattern('user:*'), cache.keys('user:*')), (30, []))


@feature('django-redis incr')
def django_redis_incr(_):
    """Increments from several threads. A library that reads and then writes would lose increments."""
    caches['django-redis'].set('hits', 0)

    def count():
        for _ in range(200):
            caches['django-redis'].incr('hits')

    at_once(8, count)
    equal(caches['django-redis'].get('hits'), 1600)


@feature('Flask-Caching')
def flask_cache(server):
    app, calls = flask.Flask('caching'), []
    place = {'CACHE_TYPE': 'RedisCache', 'CACHE_REDIS_URL': server.url()}
    if server.is_cluster:
        place = {'CACHE_TYPE': 'RedisClusterCache', 'CACHE_REDIS_CLUSTER': f'{server.host}:{server.port}'}
    cache = flask_caching.Cache(app, config={**place, 'CACHE_KEY_PREFIX': server.prefix})

    @app.route('/page')
    @cache.cached(timeout=60)
    def page():
        calls.append('page')
        return f'page {len(calls)}'

    @cache.memoize(timeout=60)
    def square(number):
        calls.append(number)
        return number * number

    equal([app.test_client().get('/page').text for _ in range(3)], ['page 1'] * 3)
    with app.app_context():
        equal([square(number) for number in (3, 4, 3, 4)], [9, 16, 9, 16])
        equal(calls, ['page', 3, 4])
        cache.delete_memoized(square, 3)
        equal((square(3), square(4), calls), (9, 16, ['page', 3, 4, 3]))
        equal(cache.set('short', 'lived', timeout=1), True)
        until('a value expires', lambda: cache.get('short') is None)
        if not server.is_cluster:
            equal((cache.set_many({'a': 1, 'b': 2}), cache.get_many('a', 'b', 'c')), (['a', 'b'], [1, 2, None]))
            equal((cache.delete_many('a', 'b'), cache.get('a')), (['a', 'b'], None))


@feature('aiocache')
async def aiocache_cache(server):
    place = {'endpoint': server.host, 'port': server.port, 'namespace': server.prefix}
    async with aiocache.Cache(aiocache.Cache.REDIS, serializer=PickleSerializer(), **place) as cache:
        pairs = [(f'pair-{index}', (index, 'text')) for index in range(20)]
        equal(await cache.multi_set(pairs, ttl=60), True)
        equal(await cache.multi_get(['pair-3', 'absent', 'pair-7']), [(3, 'text'), None, (7, 'text')])
        equal(await cache.delete('pair-3'), 1)
        equal((await cache.exists('pair-3'), await cache.exists('pair-7')), (False, True))
        await cache.set('short', 'lived', ttl=0.5)
        await until_async('a value expires', lambda: is_absent(cache.get('short')))
        equal(await cache.set('count', 1), True)

    calls = []

    @aiocache.cached(cache=aiocache.Cache.REDIS, key='computed', **place)
    async def compute():
        calls.append('compute')
        return {'answer': 42}

    equal(([await compute(), await compute()], calls), ([{'answer': 42}] * 2, ['compute']))


async def is_absent(reading):
    """Returns whether there is no value."""
    return await reading is None


@feature('dogpile.cache')
def dogpile_region(server):
    region = dogpile.cache.make_region(key_mangler=lambda key: f'{server.prefix}:{key}')
    backend = 'dogpile.cache.redis_cluster' if server.is_cluster else 'dogpile.cache.redis'
    region.configure(backend, arguments={'url': server.url(), 'redis_expiration_time': 60})
    calls = []

    @region.cache_on_arguments(expiration_time=60)
    def double(number):
        calls.append(number)
        return number * 2

    equal(([double(2), double(2), double(3)], calls), ([4, 4, 6], [2, 3]))
    double.invalidate(2)
    equal((double(2), calls), (4, [2, 3, 2]))
    if server.is_cluster:
        return
    region.set_multi({f'pair-{index}': index for index in range(20)})
    equal(region.get_multi(['pair-5', 'absent', 'pair-6']), [5, NO_VALUE, 6])
    region.delete_multi(['pair-5', 'pair-6'])
    equal(region.get_multi(['pair-5', 'pair-6', 'pair-7']), [NO_VALUE, NO_VALUE, 7])


@feature('cashews')
async def cashews_cache(server):
    cache, calls = cashews.Cache(), []
    cache.setup(server.url(), suppress=False, cluster=server.is_cluster, socket_timeout=20)

    @cache(ttl='1m', key=server.prefix + ':user:{user}')
    async def load(user):
        calls.append(user)
        return {'user': user}

    equal([await load(user) for user in (1, 2, 1)], [{'user': 1}, {'user': 2}, {'user': 1}])
    equal(calls, [1, 2])
    await cache.delete_match(f'{server.prefix}:user:*')
    equal((await load(1), calls), ({'user': 1}, [1, 2, 1]))
    a, b = f'{server.prefix}:a', f'{server.prefix}:b'
    await cache.set_many({a: 1, b: 'two'}, expire=60)
    equal(await cache.get_many(a, 'absent', b), (1, None, 'two'))
    equal((await cache.incr(f'{server.prefix}:count'), await cache.incr(f'{server.prefix}:count', 4)), (1, 5))
    await cache.set(a, 'short-lived', expire=0.5)
    await until_async('a value expires', lambda: is_absent(cache.get(a)))
    await cache.close()


@feature('requests-cache')
def cached_requests(server):
    served = []

    class Handler(http.server.BaseHTTPRequestHandler):
        """A page that says how often it was served."""

        def do_GET(self):
            served.append(self.path)
            body = f'{self.path} {len(served)}'.encode()
            self.send_response(200)
            self.send_header('Content-Length', str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, *_):
            """Writes no log."""

    with http.server.HTTPServer(('127.0.0.1', 0), Handler) as pages:
        threading.Thread(target=pages.serve_forever, daemon=True).start()
        url = f'http://127.0.0.1:{pages.server_port}'
        backend = requests_cache.RedisCache(server.prefix, connection=server.client())
        session = requests_cache.CachedSession(backend=backend, expire_after=60)
        read = [session.get(f'{url}/{page}') for page in ('a', 'b', 'a')]
        equal([(answer.text, answer.from_cache) for answer in read], [('/a 1', False), ('/b 2', False), ('/a 1', True)])
        session.cache.delete(urls=[f'{url}/a'])
        equal((session.get(f'{url}/a').text, session.get(f'{url}/b').text), ('/a 3', '/b 2'))
        pages.shutdown()
