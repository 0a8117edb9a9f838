/** Caches: a value is stored, is read back and expires. */
const { deepEqual, equal } = require('node:assert/strict');
const catbox = require('@hapi/catbox');
const { Engine } = require('@hapi/catbox-redis');
const { createCluster, createKeyv } = require('@keyv/redis');
const { createCache } = require('cache-manager');
const { Cacheable } = require('cacheable');
const { createStorage } = require('unstorage');
const redisDriver = require('unstorage/drivers/redis');
const { feature, until } = require('./features');

/** Returns a Keyv, which other libraries build on. */
function keyvOf(server, database = 0) {
  const place = server.isCluster ? createCluster(server.clusterOptions()) : server.options(database);
  return createKeyv(place, { namespace: server.prefix, throwOnErrors: true });
}

async function useKeyv(server, database) {
  const keyv = keyvOf(server, database);
  equal(await keyv.get('a'), undefined);
  equal(await keyv.set('a', { text: 'ü', list: [1, null] }, 60_000), true);
  deepEqual(await keyv.get('a'), { text: 'ü', list: [1, null] });
  await keyv.setMany(Array.from({ length: 20 }, (_, index) => ({ key: `pair ${index}`, value: index })));
  deepEqual(await keyv.getMany(['pair 3', 'absent', 'pair 7']), [3, undefined, 7]);
  deepEqual([await keyv.delete('pair 3'), await keyv.has('pair 3'), await keyv.has('pair 7')], [true, false, true]);
  await keyv.set('short', 'lived', 300);
  await until('a value expires', async () => (await keyv.get('short')) === undefined);
  await keyv.clear();
  equal(await keyv.get('pair 7'), undefined);
}

feature('keyv', useKeyv);
feature('keyv in database 1', (server) => useKeyv(server, 1));

feature('cache-manager', async (server) => {
  const cache = createCache({ stores: [keyvOf(server)] });
  const calls = [];
  const load = (user) => cache.wrap(`user ${user}`, async () => `${user} ${calls.push(user)}`, 60_000);
  deepEqual([await load('ann'), await load('bob'), await load('ann')], ['ann 1', 'bob 2', 'ann 1']);
  await cache.mset(Array.from({ length: 20 }, (_, index) => ({ key: `pair ${index}`, value: index, ttl: 60_000 })));
  deepEqual(await cache.mget(['pair 3', 'absent', 'pair 7']), [3, undefined, 7]);
  await cache.mdel(['pair 3', 'pair 7']);
  deepEqual(await cache.mget(['pair 3', 'pair 7', 'pair 8']), [undefined, undefined, 8]);
  await cache.set('short', 'lived', 300);
  await until('a value expires', async () => (await cache.get('short')) === undefined);
});

feature('cacheable', async (server) => {
  // Two processes, each with its own memory, share the data in the server.
  const [one, other] = [0, 0].map(() => new Cacheable({ secondary: keyvOf(server), nonBlocking: false, ttl: 60_000 }));
  const calls = [];
  const load = (cache) => cache.getOrSet('user', async () => ({ call: calls.push('load') }));
  deepEqual([await load(one), await load(other)], [{ call: 1 }, { call: 1 }]);
  await one.set('short', 'lived', 300);
  equal(await other.has('user'), true);
  // The server is asked. A copy that the library makes in the millisecond of the expiry outlives the value.
  await until('a value expires', async () => (await other.secondary.get('short')) === undefined);
  equal(await one.delete('user'), true);
  equal(await one.get('user'), undefined);
});

feature('catbox-redis', async (server) => {
  const place = server.isCluster ? { client: server.ioredis() } : { host: server.host, port: server.port };
  const client = new catbox.Client(new Engine({ partition: server.prefix, ...place }));
  await client.start();
  await until('the cache is ready', () => client.isReady());
  const calls = [];
  const generateFunc = async (id) => ({ id, call: calls.push(id) });
  const users = new catbox.Policy({ expiresIn: 60_000, generateFunc, generateTimeout: 20_000 }, client, 'users');
  const read = [await users.get('ann'), await users.get('bob'), await users.get('ann')];
  deepEqual(read.map((user) => user.call), [1, 2, 1]);
  await users.drop('ann');
  deepEqual(await users.get('ann'), { id: 'ann', call: 3 });
  await client.set({ segment: 'users', id: 'short' }, 'lived', 300);
  await until('a value expires', async () => (await client.get({ segment: 'users', id: 'short' })) === null);
});

feature('unstorage', async (server) => {
  const place = server.isCluster ? { cluster: [{ host: server.host, port: server.port }] } : { url: server.url() };
  const storage = createStorage({ driver: redisDriver({ base: server.prefix, ...place }) });
  await storage.setItem('users:ann', { name: 'Ann' }, { ttl: 60 });
  await storage.setItem('users:bob', 'Bob');
  deepEqual([await storage.getItem('users:ann'), await storage.hasItem('users:eve')], [{ name: 'Ann' }, false]);
  if (!server.isCluster) {
    // In a cluster the library asks a single node for the keys, and asks one node for keys of several nodes.
    deepEqual((await storage.getKeys('users')).sort(), ['users:ann', 'users:bob']);
    deepEqual((await storage.getItems(['users:ann', 'users:bob'])).map((item) => item.value), [{ name: 'Ann' }, 'Bob']);
  }
  await storage.removeItem('users:ann');
  equal(await storage.getItem('users:ann'), null);
  await storage.setItem('short', 'lived', { ttl: 1 });
  await until('a value expires', async () => (await storage.getItem('short')) === null);
});
