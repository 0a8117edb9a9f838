<?php
/** Caches: a value is stored, read back and incremented, and it expires. */

use Illuminate\Cache\RedisStore;
use Illuminate\Cache\Repository;
use Illuminate\Redis\RedisManager;
use Symfony\Component\Cache\Adapter\RedisAdapter;
use Symfony\Component\Cache\Adapter\RedisTagAwareAdapter;
use Symfony\Contracts\Cache\ItemInterface;

require_once 'Illuminate/Cache/autoload.php';
require_once 'Illuminate/Redis/autoload.php';
require_once 'Symfony/Component/Cache/autoload.php';

feature('Symfony cache', function (Server $server): void {
    $cache = new RedisAdapter($server->client(), strtr($server->prefix, ':', '.'));
    $calls = new ArrayObject();
    $load = fn (string $user) => $cache->get($user, function (ItemInterface $item) use ($calls, $user) {
        $item->expiresAfter(60);
        $calls[] = $user;
        return ['user' => $user];
    });
    same([$load('ann'), $load('bob'), $load('ann')], [['user' => 'ann'], ['user' => 'bob'], ['user' => 'ann']]);
    same((array) $calls, ['ann', 'bob']);
    foreach ($cache->getItems(['ann', 'eve']) as $name => $item) {
        same($item->isHit(), $name === 'ann');
    }
    same($cache->save($cache->getItem('short')->set('lived')->expiresAfter(1)), true);
    until('a value expires', fn () => !$cache->hasItem('short'));
    same([$cache->deleteItems(['ann', 'eve']), $cache->hasItem('ann'), $cache->hasItem('bob')], [true, false, true]);
    same([$cache->clear(), $cache->hasItem('bob')], [true, false]);
});

feature('Symfony cache with tags', function (Server $server): void {
    $cache = new RedisTagAwareAdapter($server->client(), strtr($server->prefix, ':', '.'));
    foreach (['ann' => 'admins', 'bob' => 'guests'] as $user => $group) {
        same($cache->save($cache->getItem($user)->set($user)->tag($group)), true);
    }
    same($cache->invalidateTags(['admins']), true);
    same([$cache->hasItem('ann'), $cache->hasItem('bob')], [false, true]);
});

/** Returns Laravel's connections, as its service provider makes them. */
function laravel(Server $server): RedisManager
{
    $place = ['host' => $server->host, 'port' => $server->port];
    $config = $server->isCluster ? ['clusters' => ['default' => [$place]]] : ['default' => $place];
    $manager = new RedisManager(null, 'phpredis', [...$config, 'options' => ['cluster' => 'redis']]);
    $server->clients[] = $manager->client();
    return $manager;
}

/** Returns Laravel's cache. */
function laravelCache(Server $server): Repository
{
    return new Repository(new RedisStore(laravel($server), $server->prefix));
}

feature('Laravel cache', function (Server $server): void {
    $cache = laravelCache($server);
    $calls = new ArrayObject();
    $load = fn () => $cache->remember('user', 60, function () use ($calls) {
        $calls[] = 'load';
        return ['call' => count($calls)];
    });
    same([$load(), $load(), count($calls)], [['call' => 1], ['call' => 1], 1]);
    same([$cache->add('user', 'other', 60), $cache->add('new', 'first', 60)], [false, true]);
    $cache->put('count', 5, 60);
    same([$cache->increment('count', 2), $cache->decrement('count')], [7, 6]);
    if (!$server->isCluster) {
        // In a cluster the library asks one node for keys of several nodes.
        same($cache->putMany(['a' => ['one'], 'b' => 'two'], 60), true);
        same($cache->many(['a', 'absent', 'b']), ['a' => ['one'], 'absent' => null, 'b' => 'two']);
    }
    $cache->put('short', 'lived', 1);
    until('a value expires', fn () => $cache->missing('short'));
    same([$cache->pull('new'), $cache->get('new', 'gone'), $cache->forget('absent')], ['first', 'gone', false]);
});
