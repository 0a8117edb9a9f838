/** Web sockets: an event of one server reaches the others. `tests/all/messages/chat.js` has a chat with users. */
const { deepEqual } = require('node:assert/strict');
const { createAdapter, createShardedAdapter } = require('@socket.io/redis-adapter');
const { createAdapter: createStreamsAdapter } = require('@socket.io/redis-streams-adapter');
const { Server: SocketServer } = require('socket.io');
const { feature, until } = require('./features');

/**
 * Lets one server greet another, and checks the answer.
 * @param {() => import('socket.io').ServerOptions['adapter']} adapter
 * @returns {Promise<void>}
 */
async function greet(adapter) {
  const [one, other] = [0, 0].map(() => new SocketServer({ adapter: adapter() }));
  let isHeard = false;
  other.on('probe', () => (isHeard = true));
  other.on('greeting', (text, answer) => answer(`${text} to you`));
  await until('the servers know each other', async () => {
    one.serverSideEmit('probe');
    return isHeard && (await one.of('/').adapter.serverCount()) === 2;
  });
  deepEqual(await one.serverSideEmitWithAck('greeting', 'hello'), ['hello to you']);
}

feature('socket.io adapter', (server) =>
  greet(() => createAdapter(server.ioredis(), server.ioredis(), { key: server.prefix })),
);

feature('socket.io sharded adapter', (server) =>
  greet(() => createShardedAdapter(server.ioredis(), server.ioredis(), { channelPrefix: server.prefix })),
);

feature('socket.io streams adapter', (server) =>
  greet(() => createStreamsAdapter(server.ioredis(), { streamName: server.prefix, channelPrefix: server.prefix })),
);
