// A chat on socket.io with its Redis adapter, as the documentation of both shows it. One server runs for each address in
// the arguments, with one user. Ends with code 0 if every user has read every line, in the order of its author.

const assert = require('node:assert');
const { once } = require('node:events');
const { createServer } = require('node:http');
const { setTimeout: sleep } = require('node:timers/promises');
const { createAdapter } = require('@socket.io/redis-adapter');
const { createClient } = require('redis');
const { Server } = require('socket.io');
const WebSocket = require('ws');

const LINES = [...Array(50).keys()];

async function serve(address) {
  const publisher = createClient({ url: `redis://${address}` });
  const subscriber = publisher.duplicate();
  await Promise.all([publisher.connect(), subscriber.connect()]);
  const http = createServer();
  new Server(http, { adapter: createAdapter(publisher, subscriber) }).on('connection', (socket) => {
    socket.join('lobby');
    socket.on('say', (line) => socket.nsp.to('lobby').emit('said', line));
  });
  await once(http.listen(0, '127.0.0.1'), 'listening');
  return http.address().port;
}

// A browser's side of the protocol: 40 joins, 42 is an event, 2 and 3 are ping and pong.
async function join(port) {
  const socket = new WebSocket(`ws://127.0.0.1:${port}/socket.io/?EIO=4&transport=websocket`);
  const user = { read: [], say: (line) => socket.send(`42${JSON.stringify(['say', line])}`) };
  await new Promise((joined) => {
    socket.on('message', (data) => {
      const packet = data.toString();
      if (packet.startsWith('0')) socket.send('40');
      if (packet === '2') socket.send('3');
      if (packet.startsWith('40')) joined();
      if (packet.startsWith('42')) user.read.push(JSON.parse(packet.slice(2))[1]);
    });
  });
  return user;
}

async function until(what, look) {
  for (const deadline = Date.now() + 60_000; !look(); await sleep(20)) {
    assert(Date.now() < deadline, `gave up waiting until ${what}`);
  }
}

async function main() {
  const users = await Promise.all(process.argv.slice(1).map((address) => serve(address).then(join)));
  const from = (user, author, kind) => user.read.filter((line) => line.author === author && kind in line);
  const allHave = (kind, count) =>
    users.every((user) => users.every((_, author) => from(user, author, kind).length >= count));
  await until('the users hear one another', () => {
    users.forEach((user, author) => user.say({ author, hello: true }));
    return allHave('hello', 1);
  });
  LINES.forEach((number) => users.forEach((user, author) => user.say({ author, number })));
  await until('all lines have arrived', () => allHave('number', LINES.length));
  for (const user of users) {
    users.forEach((_, author) => assert.deepEqual(from(user, author, 'number').map((line) => line.number), LINES));
  }
  process.exit(0);
}

main();
