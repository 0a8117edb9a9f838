<?php
/** Web sockets: an event reaches the server that holds the sockets of the users. */

use Illuminate\Broadcasting\Broadcasters\RedisBroadcaster;

require_once 'Illuminate/Broadcasting/autoload.php';

feature('Laravel broadcasting', function (Server $server): void {
    // Such a server subscribes to a pattern, as Laravel Echo Server does.
    $client = new Predis\Client("tcp://$server->host:$server->port");
    $listener = $client->pubSubLoop(['psubscribe' => "$server->prefix*"]);
    same($listener->current()->kind, 'psubscribe');
    $channels = ["{$server->prefix}orders", "{$server->prefix}private-ann"];
    (new RedisBroadcaster(laravel($server)))->broadcast($channels, 'shipped', ['order' => 7]);
    foreach ($channels as $channel) {
        $message = $listener->current();
        $event = json_decode($message->payload, true);
        same([$message->channel, $event['event'], $event['data']], [$channel, 'shipped', ['order' => 7]]);
    }
});
