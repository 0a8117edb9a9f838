/** As `jobs.py`, with BullMQ. */
const { Queue, Worker } = require('bullmq');
const Redis = require('ioredis');

const [address, program, count] = [process.argv[2], Number(process.argv[3]), Number(process.argv[4])];
const [producer, consumer] = [0, 0].map(() => new Redis(`redis://${address}/3`, { maxRetriesPerRequest: null }));

/**
 * Adds a job. Its id makes it safe to repeat a request whose reply was lost.
 * @param {Queue} queue
 * @param {number} job
 * @returns {Promise<unknown>}
 */
function add(queue, job) {
  const send = () => queue.add('count', job, { jobId: `job-${job}` });
  return send().catch((error) => (error.message.startsWith('UNCERTAIN') ? send() : Promise.reject(error)));
}

/** @returns {Promise<void>} */
async function main() {
  const queue = new Queue('numbers', { connection: producer });
  new Worker('numbers', async (job) => console.log(`${program} ${job.data}`), { connection: consumer, concurrency: 10 });
  for (let number = 0; number < count; number += 10) {
    const batch = Array.from({ length: Math.min(10, count - number) }, (_, index) => program * count + number + index);
    await Promise.all(batch.map((job) => add(queue, job)));
  }
}

process.stdin.on('end', () => process.exit(0)).resume();
main();
