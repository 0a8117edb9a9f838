/**
 * Adds as many jobs as the argument says to a queue of BullMQ at ADDRESS, and works on them at the same time.
 *
 * After each batch of jobs, WAIT asks whether a replica has it. The program prints the number of jobs done after every
 * hundred. The last batch waits for a line on standard input, so the work outlasts the faults of the test. When the
 * queue is empty, the program prints a line of JSON that says what became of the jobs.
 */
const { once } = require('node:events');
const { setTimeout: sleep } = require('node:timers/promises');
const { Queue, Worker } = require('bullmq');
const { Server } = require('./features');

const BATCH = 50;
/** How many jobs may wait. So jobs are added during all faults, and not only at the start. */
const AHEAD = 500;
/** It only ends a program that hangs. */
const STANDSTILL_MS_MAX = 90_000;

const server = new Server('jobs');
/** @type {Set<number>} */
const done = new Set();
let runs = 0;
const faultsOver = once(process.stdin, 'data');
// The test has ended without the result.
process.stdin.on('end', () => process.exit(1));
const standstill = setTimeout(() => {
  throw new Error(`the queue stands still after ${done.size} jobs`);
}, STANDSTILL_MS_MAX);

/**
 * Adds a batch. An error leaves open whether it was added, so it is sent again. BullMQ ignores ids that it has.
 * @param {Queue} queue
 * @param {number[]} numbers
 * @returns {Promise<void>}
 */
async function add(queue, numbers) {
  const jobs = numbers.map((number) => ({ name: 'count', data: number, opts: { jobId: `job-${number}` } }));
  while (!(await queue.addBulk(jobs).catch(console.error))) await sleep(100);
}

/**
 * @param {import('bullmq').Job<number>} job
 * @returns {Promise<void>}
 */
async function work({ data: number }) {
  runs++;
  standstill.refresh();
  if (!done.has(number) && done.add(number).size % 100 === 0) console.log(done.size);
}

/**
 * @param {number} total
 * @returns {Promise<void>}
 */
async function main(total) {
  const [producer, consumer] = [0, 0].map(() => server.ioredis({ maxRetriesPerRequest: null }));
  // If the report of a result gets UNCERTAIN, BullMQ counts a failed attempt.
  const queue = new Queue('numbers', { connection: producer, defaultJobOptions: { attempts: 3 } });
  // A job whose reply was lost with the primary returns to the queue when its lock has expired.
  const recovery = { lockDuration: 3000, stalledInterval: 1000, maxStalledCount: 100, runRetryDelay: 100 };
  new Worker('numbers', work, { connection: consumer, concurrency: 50, ...recovery }).on('error', console.error);
  /** @type {number[]} */
  const confirmed = [];
  for (let first = 0; first < total; first += BATCH) {
    while (confirmed.length - done.size > AHEAD && (await queue.count().catch(() => 1)) > 0) await sleep(20);
    const numbers = Array.from({ length: BATCH }, (_, index) => first + index);
    if (first + BATCH >= total) await faultsOver;
    await add(queue, numbers);
    if ((await producer.wait(1, 20_000)) > 0) confirmed.push(...numbers);
  }
  while ((await queue.getJobCountByTypes('waiting', 'active')) > 0) await sleep(50);
  const lost = confirmed.filter((number) => !done.has(number));
  const counts = await queue.getJobCounts('completed', 'failed');
  console.log(JSON.stringify({ confirmed: confirmed.length, done: done.size, runs, lost, ...counts }));
  process.exit(0);
}

main(Number(process.argv[2]));
