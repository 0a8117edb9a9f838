<?php
/** Sessions: a returning visitor is recognized, a different one is not, and an ended session is forgotten. */

require_once 'Predis/autoload.php';

/** Lets PHP keep its sessions in the server. */
function usePhpSessions(Server $server, string $more = ''): void
{
    $seed = $server->isCluster ? "seed[]=$server->host:$server->port&" : "tcp://$server->host:$server->port?";
    ini_set('session.save_handler', $server->isCluster ? 'rediscluster' : 'redis');
    ini_set('session.save_path', "{$seed}prefix=$server->prefix$more");
}

/** Answers one request of a visitor: `$page` sees and changes the session. */
function request(string $id, callable $page): mixed
{
    session_id($id);
    session_start(['use_cookies' => 0, 'use_only_cookies' => 0, 'cache_limiter' => '']);
    $answer = $page();
    session_write_close();
    return $answer;
}

function useSessions(): void
{
    $who = fn () => $_SESSION['user'] ?? 'nobody';
    request('ann-session', fn () => $_SESSION['user'] = 'ann');
    same([request('ann-session', $who), request('bob-session', $who)], ['ann', 'nobody']);
    request('bob-session', fn () => $_SESSION['user'] = 'bob');
    request('ann-session', session_destroy(...));
    same([request('ann-session', $who), request('bob-session', $who)], ['nobody', 'bob']);
}

feature('PHP sessions', function (Server $server): void {
    usePhpSessions($server);
    useSessions();
});

feature('PHP sessions in database 1', function (Server $server): void {
    usePhpSessions($server, '&database=1');
    useSessions();
    $client = $server->client();
    same($client->exists("{$server->prefix}bob-session"), 0);
    same([$client->select(1), $client->exists("{$server->prefix}bob-session")], [true, 1]);
});

feature('PHP sessions with locking', function (Server $server): void {
    usePhpSessions($server);
    ini_set('redis.session.locking_enabled', 1);
    ini_set('redis.session.lock_retries', -1);
    useSessions();
    // Concurrent requests of one visitor: each must see what the previous one wrote.
    $count = function (): void {
        for ($request = 0; $request < 10; $request++) {
            request('eve-session', function () {
                $seen = $_SESSION['count'] ?? 0;
                usleep(1_000);
                $_SESSION['count'] = $seen + 1;
            });
        }
    };
    atOnce(array_fill(0, 4, $count));
    same(request('eve-session', fn () => $_SESSION['count']), 40);
});

feature('Predis sessions', function (Server $server): void {
    $place = "tcp://$server->host:$server->port";
    $options = ['prefix' => $server->prefix, ...$server->isCluster ? ['cluster' => 'redis'] : []];
    $client = new Predis\Client($server->isCluster ? [$place] : $place, $options);
    (new Predis\Session\Handler($client, ['gc_maxlifetime' => 60]))->register();
    useSessions();
});
