"""What every feature needs: its registration, the server that it uses, and how to wait for a condition.

A feature is a function that uses a library as an application would, and raises an error if a value is
wrong. `main.py` runs all of them at the same time, so each uses keys of its own.
"""

import asyncio
import os
import time
from concurrent.futures import ThreadPoolExecutor

import redis

FEATURES = {}
DEADLINE_SECONDS = 20
"""How long a condition may take to become true. It only ends features that hang."""


class Server:
    """The server under test, as one feature sees it."""

    host, port = os.environ['ADDRESS'].rsplit(':', 1)
    port = int(port)
    way = os.environ['WAY']
    """`node`, `proxy` or `cluster`: libraries use their cluster clients only in a cluster."""
    is_cluster = way == 'cluster'

    run = f'{way}-{os.getpid()}'
    """What distinguishes the keys of this run from those of others."""

    def __init__(self, feature):
        self.prefix = f'{self.run}:{feature}'

    @classmethod
    def url(cls, database=0):
        """Returns the URL of a database."""
        return f'redis://{cls.host}:{cls.port}/{database}'

    def client(self):
        """Returns a new client of redis-py."""
        return (redis.RedisCluster if self.is_cluster else redis.Redis)(host=self.host, port=self.port)


def feature(name):
    """Registers a function as a feature. `name` is its name in the table of `libraries.rs`."""

    def register(function):
        FEATURES[name] = function
        return function

    return register


def equal(actual, expected):
    """Checks a value."""
    if actual != expected:
        raise AssertionError(f'{actual!r} is not {expected!r}')


def at_once(threads, function):
    """Calls a function in several threads at the same time, and returns the results."""
    with ThreadPoolExecutor(threads) as pool:
        return [call.result() for call in [pool.submit(function) for _ in range(threads)]]


def until(what, condition):
    """Waits until a condition is true."""
    end = time.monotonic() + DEADLINE_SECONDS
    while not condition():
        if time.monotonic() > end:
            raise AssertionError(f'gave up waiting until {what}')
        time.sleep(0.02)


async def until_async(what, condition):
    """Waits until a condition that has to be awaited is true."""
    end = time.monotonic() + DEADLINE_SECONDS
    while not await condition():
        if time.monotonic() > end:
            raise AssertionError(f'gave up waiting until {what}')
        await asyncio.sleep(0.02)
