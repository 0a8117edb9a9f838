"""Runs features of Python libraries against the server at ADDRESS, and prints a line of JSON for each.

A line has the name of the feature and its error, which is null if the feature works. Arguments name the features to
run; without any, all run. WAY says how to connect: `node`, `proxy` or `cluster`.
"""

import ast
import asyncio
import json
import logging
import os
import queue
import sys
import threading
import traceback
from typing import Any

import caches  # noqa: F401
import limiters  # noqa: F401
import locks  # noqa: F401
import queues  # noqa: F401
import sessions  # noqa: F401
import sockets  # noqa: F401
from features import FEATURES, Server

HERE = os.path.dirname(__file__)
LIMIT_SECONDS = 45
"""How long all features together may take. A feature that has not finished by then fails."""


def run(name, function, results):
    """Runs a feature, and reports how it ended."""
    try:
        server = Server(name)
        asyncio.run(function(server)) if asyncio.iscoroutinefunction(function) else function(server)
        results.put((name, None))
    except BaseException as error:
        results.put((name, describe(error)))


def describe(error):
    """Describes an error, its causes, and the line of the feature. Libraries hide the server's message in a cause."""
    lines = [frame for frame in traceback.extract_tb(error.__traceback__) if frame.filename.startswith(HERE)]
    causes = []
    while error and error not in causes:
        causes.append(error)
        error = error.__cause__ or error.__context__
    place = f'{os.path.basename(lines[-1].filename)}:{lines[-1].lineno}: ' if lines else ''
    return place + '; because of '.join(f'{type(cause).__name__}: {cause}' for cause in causes)


def whereabouts(thread: threading.Thread) -> str:
    """Names the functions in which a thread is, from the innermost one on."""
    frame = sys._current_frames().get(thread.ident)
    return ' < '.join(call.name for call in reversed(traceback.extract_stack(frame))) if frame else 'no function'


def parse_in_turns() -> None:
    """Lets one thread at a time parse Python code, as Flask does for its routes.

    In Python 3.11, all threads share the depth counter of the syntax tree, and a collision raises a `SystemError`.
    """
    parse, lock = ast.parse, threading.RLock()

    def parse_alone(*args: Any, **options: Any) -> ast.AST:
        with lock:
            return parse(*args, **options)

    ast.parse = parse_alone


def main():
    """Runs the features side by side: most of the time they wait for a value to expire."""
    logging.disable()
    parse_in_turns()
    results = queue.Queue()
    waiting = set(sys.argv[1:] or FEATURES)
    threads = {name: threading.Thread(target=run, args=(name, FEATURES[name], results), daemon=True) for name in waiting}
    for thread in threads.values():
        thread.start()
    timer = threading.Timer(LIMIT_SECONDS, lambda: results.put((None, None)))
    timer.start()
    while waiting:
        name, error = results.get()
        if name is None:
            break
        waiting.discard(name)
        print(json.dumps([name, error]), flush=True)
    for name in waiting:
        print(json.dumps([name, f'did not end within {LIMIT_SECONDS} s, in {whereabouts(threads[name])}']), flush=True)
    # Some libraries leave threads behind that never end.
    os._exit(0)


main()
