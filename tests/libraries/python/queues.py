"""Queues: a job is carried out by a worker, and its result comes back."""

import arq
import dramatiq
import huey
import rq
from arq.connections import RedisSettings
from celery import Celery
from celery.contrib.testing.worker import start_worker
from dramatiq.brokers.redis import RedisBroker
from dramatiq.results import Results
from dramatiq.results.backends import RedisBackend
from rq.timeouts import TimerDeathPenalty

from features import DEADLINE_SECONDS, Server, equal, feature


# While a worker in this process runs a task, Celery takes each wait for one inside a task.
WAIT = {'timeout': 20, 'disable_sync_subtasks': False}


def celery_app(server, **settings):
    """Returns a Celery application whose keys differ from those of other features."""
    options = {'global_keyprefix': server.prefix}
    app = Celery('jobs', broker=server.url(), backend=server.url(), set_as_current=False)
    app.conf.update(broker_transport_options=options, result_backend_transport_options=options, **settings)
    return app


@feature('Celery')
def celery_tasks(server):
    app = celery_app(server, broker_connection_retry=False, task_publish_retry=False)

    @app.task(name='add')
    def add(one, other):
        return one + other

    result = add.delay(2, 3)
    with start_worker(app, perform_ping_check=False):
        equal(result.get(**WAIT), 5)


@feature('Celery results')
def celery_results(server):
    """Reads the result of a task that another worker has run."""
    app = celery_app(server)
    app.backend.store_result('task', {'sum': 5}, 'SUCCESS')
    equal(app.AsyncResult('task').get(**WAIT), {'sum': 5})


@feature('RQ')
def rq_jobs(server):
    class Worker(rq.SimpleWorker):
        """A worker that runs in a thread, where signals cannot be used."""

        death_penalty_class = TimerDeathPenalty

        def _install_signal_handlers(self):
            pass

        def unsubscribe(self) -> None:
            # RQ unsubscribes first. If its listener reads the reply before it is stopped, it sleeps for another minute.
            self.pubsub_thread.stop(timeout=0)
            super().unsubscribe()

    tasks = rq.Queue(server.prefix, connection=server.client())
    job = tasks.enqueue('operator.add', 2, 3)
    Worker([tasks], connection=server.client()).work(burst=True)
    equal(job.return_value(refresh=True), 5)


@feature('huey')
def huey_tasks(server):
    tasks = huey.RedisHuey(server.prefix, host=server.host, port=server.port)

    @tasks.task()
    def add(one, other):
        return one + other

    result = add(2, 3)
    equal(tasks.execute(tasks.dequeue()), 5)
    equal(result.get(), 5)


@feature('arq')
async def arq_jobs(server):
    async def add(_, one, other):
        return one + other

    pool = await arq.create_pool(RedisSettings(server.host, server.port), default_queue_name=server.prefix)
    job = await pool.enqueue_job('add', 2, 3)
    options = {'redis_pool': pool, 'queue_name': server.prefix, 'burst': True, 'handle_signals': False}
    await arq.Worker([arq.func(add, name='add')], **options).main()
    equal(await job.result(timeout=20), 5)


@feature('dramatiq')
def dramatiq_actors(server: Server) -> None:
    results = RedisBackend(client=server.client(), namespace=f'{server.prefix}:results')
    broker = RedisBroker(client=server.client(), namespace=server.prefix, middleware=[Results(backend=results)])

    @dramatiq.actor(broker=broker, store_results=True)
    def add(one: int, other: int) -> int:
        return one + other

    messages = [add.send(2, 3), add.send_with_options(args=(4, 5), delay=100)]
    dramatiq.Worker(broker, worker_threads=1, worker_timeout=100).start()
    equal([it.get_result(backend=results, block=True, timeout=DEADLINE_SECONDS * 1000) for it in messages], [5, 9])
