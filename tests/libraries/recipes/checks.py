"""For each recipe, what users do with it and what has to hold in the end. The code of the recipes is that of the guide."""

import asyncio
import collections
import itertools
import pathlib
import random
import re
import time
import types
from collections.abc import Callable
from typing import Any

import cashews
import flask
import redis
from channels_redis.pubsub import RedisPubSubChannelLayer
from limits import parse
from limits.storage import RedisStorage

DEADLINE_SECONDS = 20
"""How long a condition may take to become true."""

TIMEOUT_SECONDS = 60
"""How long a client waits for a reply. Requests wait during a failover, for longer than some libraries do by default."""

FULL_REGION = 1
"""The region whose memory is full for a while."""

guide = types.ModuleType('guide')
for block in re.findall(r'```python\n(.*?)```', (pathlib.Path(__file__).parents[3] / 'docs/recipes.md').read_text(), re.S):
    exec(block, guide.__dict__)


def until(read: Callable[[], Any], expected: Any) -> None:
    """Waits until a function returns a value."""
    end = time.monotonic() + DEADLINE_SECONDS
    while (found := read()) != expected:
        assert time.monotonic() < end, f'{found!r} is not {expected!r}'
        time.sleep(0.05)


def is_refusal(error: BaseException | None) -> bool:
    """Returns whether an error comes from full memory."""
    kinds = redis.exceptions.OutOfMemoryError, redis.exceptions.ExecAbortError
    return error is not None and (isinstance(error, kinds) or is_refusal(error.__cause__ or error.__context__))


class Recipe:
    """A recipe in all regions. Only a full region may refuse a step."""

    name: str
    steps_min = 0
    """Up to how many steps it takes after the faults."""

    def __init__(self, addresses: list[str]) -> None:
        self.urls = [f'redis://{address}?socket_timeout={TIMEOUT_SECONDS}' for address in addresses]
        self.clients = [redis.Redis.from_url(url) for url in self.urls]
        self.loops = [asyncio.new_event_loop() for _ in addresses]
        self.numbers = itertools.count()
        self.steps = [0] * len(addresses)
        self.errors: list[str] = []
        self.begin()

    def try_step(self, region: int) -> None:
        try:
            self.step(region, self.clients[region], next(self.numbers))
            self.steps[region] += 1
        except Exception as error:
            if not self.may_fail(region, error):
                self.errors.append(f'{region}: {error!r} {error} after {error.__context__!r}')

    def may_fail(self, region: int, error: Exception) -> bool:
        return region == FULL_REGION and is_refusal(error)

    def judge(self) -> None:
        assert not self.errors and min(self.steps) > 10, (self.errors[:3], self.steps)
        self.check()

    def everywhere(self, read: Callable[[redis.Redis], Any], expected: Any) -> None:
        for client in self.clients:
            until(lambda: read(client), expected)

    def begin(self) -> None:
        raise NotImplementedError

    def step(self, region: int, client: redis.Redis, number: int) -> None:
        raise NotImplementedError

    def check(self) -> None:
        raise NotImplementedError


class Sessions(Recipe):
    """A user is known in every region until the logout, and in none after it."""

    name = 'Sessions'

    def begin(self) -> None:
        self.apps = [self.new_app(client) for client in self.clients]
        self.cookies: dict[int, str] = {}
        self.ended: set[int] = set()

    @staticmethod
    def new_app(client: redis.Redis) -> flask.Flask:
        app = flask.Flask('sessions')
        app.testing = True
        guide.keep_sessions(app, client)

        @app.route('/<deed>')
        def page(deed: str) -> str:
            user = flask.session.get('user', 'nobody')
            if deed == 'logout' and user != 'nobody':
                flask.session.clear()
            elif deed.isdigit():
                flask.session['user'] = deed
            return user

        return app

    def visit(self, region: int, user: int, deed: str) -> str:
        browser = self.apps[region].test_client()
        browser.set_cookie('session', self.cookies[user])
        return browser.get(f'/{deed}').text

    def step(self, region: int, client: redis.Redis, number: int) -> None:
        if number % 4 == 0 or not self.cookies:
            browser = self.apps[region].test_client()
            browser.get(f'/{number}')
            self.cookies[number] = browser.get_cookie('session').value
            return
        user, deed = random.choice(list(self.cookies)[-8:]), random.choice(['look', 'look', 'logout'])
        if self.visit(region, user, deed) != 'nobody' and deed == 'logout':
            self.ended.add(user)

    def check(self) -> None:
        for region, user in itertools.product(range(len(self.apps)), self.cookies):
            until(lambda: self.visit(region, user, 'look'), 'nobody' if user in self.ended else str(user))


class CacheAside(Recipe):
    """No region keeps an old row."""

    name = 'Cache-aside'

    def begin(self) -> None:
        self.rows = dict.fromkeys('abcde', 0)

    def step(self, region: int, client: redis.Redis, number: int) -> None:
        name = random.choice(list(self.rows))
        if number % 20 == 0:
            guide.change_row(client, name, lambda: self.rows.update({name: number}))
        else:
            guide.read_row(client, name, lambda: (self.rows[name], time.sleep(0.02))[0])

    def check(self) -> None:
        for name, row in self.rows.items():
            self.everywhere(lambda client: guide.read_row(client, name, lambda: row), row)


class Tags(Recipe):
    """An invalidation reaches every item."""

    name = 'Tags'

    def begin(self) -> None:
        self.caches = [cashews.Cache() for _ in self.urls]
        for cache, url in zip(self.caches, self.urls):
            cache.setup(url, suppress=False)
        self.refused: set[bytes] = set()

    def step(self, region: int, client: redis.Redis, number: int) -> None:
        if number % 10 == 0:
            return self.loops[region].run_until_complete(guide.drop_pages(self.caches[region]))
        # Some names recur, and others are written for the last time.
        name = str(number // 7 + random.randrange(3))
        try:
            self.loops[region].run_until_complete(guide.store_page(self.caches[region], name, 'text'))
        except Exception:
            # On one server, too, memory may run out between an item and its tag.
            self.refused.add(f'page:{name}'.encode())
            raise

    def check(self) -> None:
        self.loops[1].run_until_complete(guide.drop_pages(self.caches[1]))
        self.everywhere(lambda client: set(client.keys('page:*')) - self.refused, set())


class Counters(Recipe):
    """No visit is lost or counted twice."""

    name = 'Counters and unique visitors'

    def begin(self) -> None:
        self.users: list[int] = []
        self.collected = 0

    def step(self, region: int, client: redis.Redis, number: int) -> None:
        if region == 0 and number % 5 == 0:
            self.collected += guide.collect_visits(client)
        guide.count_visit(client, number)
        self.users.append(number)

    def check(self) -> None:
        self.clients[0].pfadd('visitors:expected', *self.users)
        expected = len(self.users) - self.collected, self.clients[0].pfcount('visitors:expected'), len(self.users)
        self.everywhere(lambda it: (int(it.get('visits') or 0), it.pfcount('visitors'), it.bitcount('active')), expected)


class RateLimits(Recipe):
    """Nobody stays blocked."""

    name = 'Rate limits'

    def begin(self) -> None:
        self.storages = [RedisStorage(url) for url in self.urls]
        self.verdicts: set[bool] = set()

    def step(self, region: int, client: redis.Redis, number: int) -> None:
        user = str(number // 20)
        self.verdicts.add(guide.is_allowed(self.storages[region], user))
        if number % 20 == 17:
            self.storages[region].clear(parse('5/second').key_for(user))

    def check(self) -> None:
        assert self.verdicts == {False, True}
        self.everywhere(lambda client: client.keys('LIMITS*'), [])


class Leaderboards(Recipe):
    """All points count."""

    name = 'Leaderboards'

    def begin(self) -> None:
        self.scorers: list[bytes] = []

    def step(self, region: int, client: redis.Redis, number: int) -> None:
        player = random.choice(['ada', 'bob', 'eve'])
        guide.add_points(client, player, 1)
        self.scorers.append(player.encode())

    def check(self) -> None:
        self.everywhere(lambda client: dict(guide.best(client, 3)), dict(collections.Counter(self.scorers)))


class Feeds(Recipe):
    """Every region shows the latest posts."""

    name = 'Feeds'

    def begin(self) -> None:
        self.posts: list[int] = []

    def step(self, region: int, client: redis.Redis, number: int) -> None:
        guide.post(client, str(number), number)
        self.posts.append(number)

    def check(self) -> None:
        self.everywhere(lambda client: list(map(int, guide.latest(client))), sorted(self.posts, reverse=True)[:50])


class Queues(Recipe):
    """Each job runs once."""

    name = 'Queues'

    def begin(self) -> None:
        self.added: list[int] = []
        self.done: list[int] = []

        def send(number: int) -> None:
            self.done.append(number)

        self.queues = [guide.open_queue(client) for client in self.clients]
        self.tasks = [queue.task()(send) for queue in self.queues]

    def work(self, jobs_max: int | None = None) -> list[int]:
        for task in itertools.islice(iter(self.queues[0].dequeue, None), jobs_max):
            self.queues[0].execute(task)
        return sorted(self.done)

    def step(self, region: int, client: redis.Redis, number: int) -> None:
        self.tasks[region](number)
        self.added.append(number)
        if region == 0:
            # On a busy machine the queue never runs empty.
            self.work(jobs_max=5)

    def check(self) -> None:
        until(self.work, sorted(self.added))


class RecipeWithHome(Recipe):
    """A recipe whose keys have their home in the first region, which fails over. Others may have no way there."""

    steps_min = 20

    def may_fail(self, region: int, error: Exception) -> bool:
        return str(error).startswith('UNCERTAIN') or region != 0 and str(error).startswith('NOHOME')


class Locks(RecipeWithHome):
    """There is one holder at a time."""

    name = 'Locks'

    def begin(self) -> None:
        self.holders: dict[int, list[int]] = collections.defaultdict(list)

    def step(self, region: int, client: redis.Redis, number: int) -> None:
        # A lock that was not released holds until its timeout, so the name changes.
        name = number // 30
        lock = guide.global_lock(client, str(name))
        lock.blocking_timeout = 0.2
        if lock.acquire():
            self.holders[name].append(number)
            time.sleep(0.01)
            assert self.holders[name].pop() == number and not self.holders[name]
            lock.release()

    def check(self) -> None:
        assert [guide.global_lock(client, 'last').acquire() for client in self.clients[::-1]] == [True, False, False]


class UniqueIds(RecipeWithHome):
    """No id is given twice."""

    name = 'Unique ids'

    def begin(self) -> None:
        self.ids: list[int] = []

    def step(self, region: int, client: redis.Redis, number: int) -> None:
        self.ids.extend(guide.next_ids(client, 'orders', 3))

    def check(self) -> None:
        assert len(set(self.ids)) == len(self.ids) == 3 * sum(self.steps)


class IdempotencyKeys(RecipeWithHome):
    """Each request is the first at most once, although all regions get it."""

    name = 'Idempotency keys'

    def begin(self) -> None:
        self.firsts: list[int] = []

    def step(self, region: int, client: redis.Redis, number: int) -> None:
        if guide.is_first(client, str(number // 4)):
            self.firsts.append(number // 4)

    def check(self) -> None:
        assert 10 < len(self.firsts) == len(set(self.firsts))


class ExactLimits(RecipeWithHome):
    """Each user gets the limit, unless a reply was lost."""

    name = 'Exact limits'

    def begin(self) -> None:
        self.admitted: list[int] = []
        self.lost: list[int] = []

    def step(self, region: int, client: redis.Redis, number: int) -> None:
        self.lost.append(user := number // 12)
        if guide.take_one(client, str(user), 5):
            self.admitted.append(user)
        self.lost.remove(user)

    def check(self) -> None:
        admitted = collections.Counter(self.admitted)
        for user in range(max(admitted)):
            assert 5 - self.lost.count(user) <= admitted[user] <= 5, (user, admitted[user])


class Chat(Recipe):
    """No line is heard twice, the history has all, and a listener hears every region."""

    name = 'Chat'

    def begin(self) -> None:
        self.layers = [RedisPubSubChannelLayer(hosts=[url]) for url in self.urls]
        self.channels = [loop.run_until_complete(guide.join(layer)) for loop, layer in zip(self.loops, self.layers)]
        self.heard: list[list[str]] = [[] for _ in self.urls]
        for region, loop in enumerate(self.loops):
            loop.create_task(self.listen(region))
        self.said: list[str] = []

    async def listen(self, region: int) -> None:
        while True:
            self.heard[region].append((await self.layers[region].receive(self.channels[region]))['line'])

    def step(self, region: int, client: redis.Redis, number: int) -> None:
        self.loops[region].run_until_complete(guide.say(self.layers[region], client, line := f'{region}:{number}'))
        self.said.append(line)

    def check(self) -> None:
        for region, client in enumerate(self.clients):
            self.step(region, client, -1)
        for loop, heard in zip(self.loops, self.heard):
            until(lambda: loop.run_until_complete(asyncio.sleep(0.01)) or set(self.said[-3:]) - set(heard), set())
            assert len(heard) == len(set(heard))
        history = sorted(line.encode() for line in self.said)
        self.everywhere(lambda client: sorted(entry[b'line'] for _, entry in client.xrange('lobby:history')), history)


RECIPES: list[type[Recipe]] = [leaf for kind in Recipe.__subclasses__() for leaf in kind.__subclasses__() or [kind]]
