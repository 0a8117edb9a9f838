/** Queues: a worker carries out a job, and its result comes back. */
const { equal } = require('node:assert/strict');
const Bee = require('bee-queue');
const { Queue, QueueEvents, Worker } = require('bullmq');
const { feature } = require('./features');

feature('BullMQ', async (server) => {
  const options = { connection: server.ioredis({ maxRetriesPerRequest: null }), prefix: `{${server.prefix}}` };
  const jobs = new Queue('sums', options);
  // It reads a stream, from its start.
  const events = new QueueEvents('sums', { ...options, lastEventId: '0' });
  const result = new Promise((resolve) => events.on('completed', ({ returnvalue }) => resolve(returnvalue)));
  const job = await jobs.add('sum', [2, 3]);
  new Worker('sums', async ({ data: [one, other] }) => one + other, options);
  equal(await result, 5);
  equal(await job.getState(), 'completed');
  equal((await jobs.getJob(job.id)).returnvalue, 5);
});

feature('bee-queue', async (server) => {
  const jobs = new Bee(server.prefix, { redis: { host: server.host, port: server.port } });
  await jobs.ready();
  const job = jobs.createJob([2, 3]);
  const result = new Promise((resolve) => job.on('succeeded', resolve));
  await job.save();
  jobs.process(async ({ data: [one, other] }) => one + other);
  equal(await result, 5);
});
