"""Takes a lock with redis-py, and ids with INCR, until standard input closes. The arguments are an address and a number.

It prints each call and each return: its number, that of the call, the time, the command, the holder, and the result.
"""

import itertools
import os
import sys
import threading
import time
from collections.abc import Callable

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

address, program = sys.argv[1], int(sys.argv[2])
# A command that is sent again may be carried out twice.
client = redis.Redis.from_url(f'redis://{address}', retry=Retry(NoBackoff(), 0), socket_timeout=None)
calls = itertools.count()


def record(command: str, holder: int, call: Callable[[], int]) -> int | str:
    """Makes a call, and returns its result: a number, `refused` or `unknown`."""
    number = next(calls)
    print(program, number, time.monotonic_ns(), command, holder, 'unknown', flush=True)
    try:
        result: int | str = int(call())
    except redis.RedisError as error:
        result = 'refused' if str(error).startswith('NOHOME') else 'unknown'
    print(program, number, time.monotonic_ns(), command, holder, result, flush=True)
    time.sleep(0.02 if isinstance(result, int) else 0.3)
    return result


def release(holder: int) -> bool:
    try:
        lock.do_release(str(holder))
    except redis.exceptions.LockNotOwnedError:
        return False
    return True


threading.Thread(target=lambda: (sys.stdin.read(), os._exit(0)), daemon=True).start()
lock = client.lock('h:lock', timeout=3600, blocking=False)
for holder in itertools.count(program * 1_000_000):
    got = record('lock', holder, lambda: lock.acquire(token=str(holder)))
    record('id', 0, lambda: client.incr('h:id'))
    while got in (1, 'unknown') and isinstance(record('unlock', holder, lambda: release(holder)), str):
        pass
