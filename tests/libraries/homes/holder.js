/** Takes a lock with redlock, and ids with INCR, until standard input closes. It prints what `holder.py` prints. */
const { setTimeout: sleep } = require('node:timers/promises');
const Redis = require('ioredis');
const Redlock = require('redlock');

const [address, program] = [process.argv[2], Number(process.argv[3])];
// A command that is sent again may be carried out twice.
const client = new Redis(`redis://${address}`, { autoResendUnfulfilledCommands: false }).on('error', console.error);
const locks = new Redlock([client], { retryCount: 0 });
let calls = 0;
/** @type {Error | undefined} What the server has answered, where redlock only says that it has failed. */
let cause;
// The first error counts: redlock follows a failed lock with an unlock, which may be refused after an uncertain lock.
locks.on('clientError', (error) => (cause ??= error));

/**
 * Makes a call, and returns its result: a number, `refused` or `unknown`.
 * @param {string} command
 * @param {number} holder
 * @param {() => Promise<number>} call
 * @returns {Promise<number | string>}
 */
async function record(command, holder, call) {
  const number = calls++;
  console.log(`${program} ${number} ${process.hrtime.bigint()} ${command} ${holder} unknown`);
  cause = undefined;
  const result = await call().catch((error) => {
    const { name, message } = cause ?? error;
    if (name === 'LockError') return 0;
    return message.startsWith('NOHOME') ? 'refused' : 'unknown';
  });
  console.log(`${program} ${number} ${process.hrtime.bigint()} ${command} ${holder} ${result}`);
  await sleep(typeof result === 'number' ? 20 : 300);
  return result;
}

/** @returns {Promise<void>} */
async function main() {
  for (let holder = program * 1_000_000; ; holder++) {
    const value = String(holder);
    locks._random = () => value;
    const got = await record('lock', holder, () => locks.acquire('h:lock', 3_600_000).then(() => 1));
    await record('id', 0, () => client.incr('h:id'));
    const release = () => locks.unlock({ resource: 'h:lock', value }).then(() => 1);
    while ((got === 1 || got === 'unknown') && typeof (await record('unlock', holder, release)) === 'string');
  }
}

process.stdin.on('end', () => process.exit(0)).resume();
main();
