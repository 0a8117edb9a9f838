<?php
/** Queues: a worker carries out jobs at once, later, and again after a failure. */

use Illuminate\Container\Container;
use Illuminate\Contracts\Queue\Job;
use Illuminate\Queue\RedisQueue;
use Symfony\Component\Messenger\Bridge\Redis\Transport\Connection;
use Symfony\Component\Messenger\Bridge\Redis\Transport\RedisTransport;
use Symfony\Component\Messenger\Envelope;
use Symfony\Component\Messenger\Handler\HandlersLocator;
use Symfony\Component\Messenger\MessageBus;
use Symfony\Component\Messenger\Middleware\HandleMessageMiddleware;
use Symfony\Component\Messenger\Stamp\DelayStamp;
use Symfony\Component\Messenger\Worker;

require_once 'Illuminate/Queue/autoload.php';
require_once 'Symfony/Component/Messenger/Bridge/Redis/autoload.php';

/** Adds numbers. It gives the job back at the first attempt to add zero. */
final class SumJob
{
    /** @var list<int> */
    public static array $sums = [];

    /** @param list<int> $numbers */
    public function fire(Job $job, array $numbers): void
    {
        if (in_array(0, $numbers) && $job->attempts() === 1) {
            $job->release();
            return;
        }
        self::$sums[] = array_sum($numbers);
        $job->delete();
    }
}

feature('Laravel queue', function (Server $server): void {
    $queue = new RedisQueue(laravel($server), $server->prefix, blockFor: 1);
    $queue->setContainer(new Container());
    $queue->push(SumJob::class, [2, 3]);
    $queue->push(SumJob::class, [7, 0]);
    $queue->later(1, SumJob::class, [4, 5]);
    same($queue->size(), 3);
    until('the queue is empty', function () use ($queue): bool {
        $queue->pop()?->fire();
        return $queue->size() === 0;
    });
    sort(SumJob::$sums);
    same(SumJob::$sums, [5, 7, 9]);
});

feature('Symfony Messenger', function (Server $server): void {
    $options = ['stream' => strtr($server->prefix, ':', '.'), 'delete_after_ack' => true];
    $transport = new RedisTransport(Connection::fromDsn("redis://$server->host:$server->port", $options));
    $transport->send(new Envelope(new ArrayObject([2, 3])));
    $transport->send(new Envelope(new ArrayObject([4, 5]), [new DelayStamp(100)]));
    $sums = [];
    $add = function (ArrayObject $numbers) use (&$sums, &$worker): void {
        $sums[] = array_sum((array) $numbers);
        if (count($sums) === 2) {
            $worker->stop();
        }
    };
    $bus = new MessageBus([new HandleMessageMiddleware(new HandlersLocator([ArrayObject::class => [$add]]))]);
    $worker = new Worker([$transport], $bus);
    $worker->run(['sleep' => 20_000]);
    same([$sums, $server->client()->xLen($options['stream'])], [[5, 9], 0]);
});
