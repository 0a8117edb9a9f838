"""Adds jobs to a queue of Celery in database 3, and works on it until standard input closes.

The arguments are an address, the number of this program, and how many jobs it adds. For each job that it runs, it prints
its own number and that of the job.
"""

import os
import sys
from concurrent.futures import ThreadPoolExecutor

from celery import Celery
from celery.contrib.testing.worker import start_worker

address, program, count = sys.argv[1], int(sys.argv[2]), int(sys.argv[3])
app = Celery('jobs', broker=f'redis://{address}/3')


@app.task(name='count')
def run(number: int) -> None:
    os.write(1, f'{program} {number}\n'.encode())


with start_worker(app, perform_ping_check=False, hostname=f'worker@{program}'), ThreadPoolExecutor(4) as producers:
    list(producers.map(run.delay, range(program * count, (program + 1) * count)))
    sys.stdin.read()
    os._exit(0)
