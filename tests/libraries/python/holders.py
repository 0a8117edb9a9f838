"""Takes a lock again and again until standard input closes, and then prints how often.

The holder increments a value in the server with a read and a write. With two holders at a time, one of them would undo
what the other has counted. ADDRESS and WAY are as for `main.py`.
"""

import sys
import threading
import time

from features import Server, at_once

ended = threading.Event()


def hold():
    """Takes the lock until the end, and returns how often it did."""
    client, times = Server('holders').client(), 0
    while not ended.is_set():
        with client.lock('holders:lock', timeout=300, sleep=0.005):
            count = int(client.get('holders:count') or 0)
            time.sleep(0.002)
            client.set('holders:count', count + 1)
            times += 1
    return times


threading.Thread(target=lambda: (sys.stdin.read(), ended.set()), daemon=True).start()
print(sum(at_once(2, hold)))
