"""Web sockets: what a user says at one server reaches the users of another."""

from typing import Any

from asgiref.testing import ApplicationCommunicator
from channels.generic.websocket import AsyncWebsocketConsumer
from channels.layers import BaseChannelLayer, channel_layers
from channels_redis.core import RedisChannelLayer
from channels_redis.pubsub import RedisPubSubChannelLayer

from features import DEADLINE_SECONDS, Server, equal, feature, until_async


class Chat(AsyncWebsocketConsumer):
    """Passes each line on to all users."""

    groups = ['lobby']

    async def receive(self, text_data: str) -> None:
        await self.channel_layer.group_send('lobby', {'type': 'said', 'line': text_data})

    async def said(self, event: dict[str, Any]) -> None:
        await self.send(event['line'])


async def join(alias: str, layer: BaseChannelLayer) -> ApplicationCommunicator:
    """Returns the web socket of a user whose server has this layer."""
    channel_layers.set(alias, layer)
    consumer = type('Chat', (Chat,), {'channel_layer_alias': alias})
    user = ApplicationCommunicator(consumer.as_asgi(), {'type': 'websocket', 'path': '/'})
    await user.send_input({'type': 'websocket.connect'})
    equal((await user.receive_output(DEADLINE_SECONDS))['type'], 'websocket.accept')
    return user


async def join_two(server: Server, layer: type[BaseChannelLayer]) -> list[ApplicationCommunicator]:
    """Returns two users, each at a server of its own."""
    hosts = [{'address': server.url(), 'socket_timeout': None}]
    return [await join(f'{server.prefix}:{name}', layer(hosts=hosts, prefix=server.prefix)) for name in ('ann', 'bob')]


async def chat(users: list[ApplicationCommunicator]) -> None:
    """Lets each user say a line, and checks that all hear it."""
    for author, line in zip(users, ('hello', 'welcome')):
        await author.send_input({'type': 'websocket.receive', 'text': line})
        equal([(await user.receive_output(DEADLINE_SECONDS))['text'] for user in users], [line, line])


@feature('Django Channels')
async def channels_on_sorted_sets(server: Server) -> None:
    await chat(await join_two(server, RedisChannelLayer))


@feature('Django Channels with Pub/Sub')
async def channels_on_messages(server: Server) -> None:
    users = await join_two(server, RedisPubSubChannelLayer)
    client = server.client()

    async def both_listen() -> bool:
        return client.pubsub_numsub(f'{server.prefix}__group__lobby')[0][1] == 2

    # The layer does not wait for the reply to SUBSCRIBE.
    await until_async('both servers listen', both_listen)
    await chat(users)
