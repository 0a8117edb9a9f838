"""Locks: there is one holder at a time, and the lock of a holder that has died expires."""

import asyncio
import time

import aiocache
import cashews
import dogpile.cache
import redis.asyncio
from aiocache.lock import RedLock
from django.core.cache import caches

from features import at_once, equal, feature

SHORT, LONG = 1, 60
"""Seconds until a lock expires, for a holder that dies and for one that releases it."""


def use_lock(lock):
    """Uses locks with the interface of redis-py. `lock` makes a new one for the same name."""
    first, second = lock(timeout=LONG), lock(timeout=SHORT)
    equal((first.acquire(), second.acquire(blocking=False), first.locked()), (True, False, True))
    first.release()
    equal(second.acquire(blocking=False), True)
    # The second holder dies: it neither releases the lock nor extends it.
    third = lock(timeout=LONG)
    equal((third.acquire(blocking_timeout=20), second.owned(), third.owned()), (True, False, True))
    equal((third.extend(LONG), third.reacquire()), (True, True))
    try:
        second.release()
        raise AssertionError('the second holder released the lock of the third')
    except Exception as error:
        equal(type(error).__name__, 'LockNotOwnedError')
    third.release()
    equal(third.locked(), False)


@feature('redis-py lock')
def redis_py_lock(server):
    client = server.client()
    use_lock(lambda **options: client.lock(server.prefix, **options))


@feature('redis-py asyncio lock')
async def redis_py_asyncio_lock(server):
    """Only one of several tasks is inside at a time."""
    kind = redis.asyncio.RedisCluster if server.is_cluster else redis.asyncio.Redis
    inside, entries = [], []

    async def enter(task):
        async with client.lock(server.prefix, timeout=LONG, sleep=0.01):
            equal(inside, [])
            inside.append(task)
            await asyncio.sleep(0.01)
            inside.remove(task)
            entries.append(task)

    async with kind(host=server.host, port=server.port) as client:
        await asyncio.gather(*(enter(task) for task in range(8)))
    equal(sorted(entries), list(range(8)))


@feature('django-redis lock')
def django_redis_lock(_):
    use_lock(lambda **options: caches['django-redis'].lock('lock', **options))


@feature('dogpile.cache lock')
def dogpile_lock(server):
    """Two processes, here two cache regions, compute a value only once."""
    backend = 'dogpile.cache.redis_cluster' if server.is_cluster else 'dogpile.cache.redis'
    arguments = {'url': server.url(), 'distributed_lock': True, 'thread_local_lock': False, 'lock_timeout': LONG}
    regions = [dogpile.cache.make_region().configure(backend, arguments=arguments) for _ in range(2)]
    calls = []

    def compute():
        calls.append('compute')
        time.sleep(0.2)
        return 42

    values = at_once(6, lambda: regions[len(calls) % 2].get_or_create(server.prefix, compute))
    equal((calls, values), (['compute'], [42] * 6))
    mutex, other = (region.backend.get_mutex('mutex') for region in regions)
    equal((mutex.acquire(), other.acquire(wait=False)), (True, False))
    mutex.release()
    equal(other.acquire(wait=False), True)
    other.release()


@feature('aiocache RedLock')
async def aiocache_red_lock(server):
    """Only the holder releases the lock. A caller that waits longer than a lease continues without it."""
    cache = aiocache.Cache(aiocache.Cache.REDIS, endpoint=server.host, port=server.port, namespace=server.prefix)
    async with RedLock(cache, 'computed', lease=LONG):
        async with RedLock(cache, 'computed', lease=0.2):
            equal(await cache.exists('computed-lock'), True)
        equal(await cache.exists('computed-lock'), True)
    equal(await cache.exists('computed-lock'), False)
    await cache.close()


@feature('cashews lock')
async def cashews_lock(server):
    """A lock ends with its block, and not only when it expires."""
    cache = cashews.Cache()
    cache.setup(server.url(), suppress=False, cluster=server.is_cluster, socket_timeout=20)
    async with cache.lock(server.prefix, expire=LONG):
        equal(await cache.is_locked(server.prefix), True)
        try:
            async with cache.lock(server.prefix, expire=LONG, wait=False):
                raise AssertionError('there are two holders')
        except cashews.LockedError:
            pass
    equal(await cache.is_locked(server.prefix), False)
    async with cache.lock(server.prefix, expire=LONG):
        pass
    await cache.close()
