/** Rate limiters: exactly as many requests pass as are allowed. */
const { deepEqual, equal } = require('node:assert/strict');
const rateLimit = require('@fastify/rate-limit');
const express = require('express');
const { rateLimit: expressRateLimit } = require('express-rate-limit');
const fastify = require('fastify');
const { RateLimiterRedis } = require('rate-limiter-flexible');
const { RedisStore } = require('rate-limit-redis');
const { createCluster } = require('redis');
const { feature, serve, statuses } = require('./features');

const HOUR_MS = 3_600_000;

feature('rate-limiter-flexible', async (server) => {
  const storage = { storeClient: server.ioredis(), keyPrefix: server.prefix };
  const limiter = new RateLimiterRedis({ ...storage, points: 10, duration: 3600 });
  const sent = await Promise.allSettled(Array.from({ length: 20 }, () => limiter.consume('ann')));
  equal(sent.filter((request) => request.status === 'fulfilled').length, 10);
  const refused = sent.find((request) => request.status === 'rejected').reason;
  if (refused instanceof Error) throw refused;
  equal(refused.remainingPoints, 0);
  equal((await limiter.consume('bob')).remainingPoints, 9);
  equal(await limiter.delete('ann'), true);
  equal((await limiter.consume('ann')).remainingPoints, 9);
});

feature('@fastify/rate-limit', async (server) => {
  const application = fastify();
  const keyGenerator = (request) => request.query.user;
  const options = { max: 3, timeWindow: HOUR_MS, redis: server.ioredis(), nameSpace: server.prefix, keyGenerator };
  await application.register(rateLimit, options);
  application.get('/', async () => 'page');
  const visit = async (user) => {
    const answer = await application.inject(`/?user=${user}`);
    if (answer.statusCode === 500) throw new Error(answer.body);
    return { status: answer.statusCode };
  };
  deepEqual(await statuses(5, () => visit('ann')), [200, 200, 200, 429, 429]);
  deepEqual(await statuses(1, () => visit('bob')), [200]);
});

/** Returns how rate-limit-redis sends commands. In a cluster, it must load its script at the owner of the key. */
async function senderOf(server) {
  if (server.isCluster) {
    const cluster = await createCluster(server.clusterOptions()).connect();
    return { sendCommandCluster: ({ key, isReadOnly, command }) => cluster.sendCommand(key, isReadOnly, command) };
  }
  const client = server.ioredis();
  return { sendCommand: (...words) => client.call(...words) };
}

feature('rate-limit-redis', async (server) => {
  const store = new RedisStore({ prefix: server.prefix, ...(await senderOf(server)) });
  const application = express();
  const keyGenerator = (request) => request.query.user;
  application.use(expressRateLimit({ windowMs: HOUR_MS, limit: 3, store, keyGenerator }));
  application.get('/', (_, response) => response.end('page'));
  application.use((error, _request, response, _next) => response.status(500).end(String(error)));
  const address = await serve(application);
  const visit = async (user) => {
    const answer = await fetch(`${address}/?user=${user}`);
    if (answer.status === 500) throw new Error(await answer.text());
    return answer;
  };
  deepEqual(await statuses(5, () => visit('ann')), [200, 200, 200, 429, 429]);
  deepEqual(await statuses(1, () => visit('bob')), [200]);
});
