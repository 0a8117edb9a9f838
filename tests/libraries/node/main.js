/**
 * Runs features of Node.js libraries against the server at ADDRESS, and prints a line of JSON for each.
 *
 * A line has the name of the feature and its error, which is null if the feature works. Arguments name the features to
 * run; without any, all run. WAY says how to connect: `node`, `proxy` or `cluster`.
 */
const path = require('node:path');
const { Server, features } = require('./features');

for (const part of ['caches', 'limiters', 'locks', 'queues', 'sessions', 'sockets']) require(`./${part}`);

/** How long a feature may take. */
const LIMIT_MS = 45_000;

/** Describes an error, its causes, and the line of the feature. */
function describe(error) {
  const line = String(error?.stack).split('\n').find((frame) => frame.includes(`${__dirname}${path.sep}`));
  const place = line?.match(/([^/\\]+:\d+):\d+\)?$/)?.[1];
  const causes = [];
  for (let cause = error; cause && !causes.includes(cause); cause = cause.cause) causes.push(cause);
  return `${place ?? 'in a library'}: ${causes.map(String).join('; because of ')}`;
}

/** Runs a feature and reports how it ended. */
async function run(name) {
  const tooLong = new Promise((_, reject) => {
    setTimeout(() => reject(new Error(`did not end within ${LIMIT_MS / 1000} s`)), LIMIT_MS);
  });
  const ended = Promise.race([features.get(name)(new Server(name)), tooLong]);
  const error = await ended.then(() => null, describe);
  console.log(JSON.stringify([name, error]));
}

// Unhandled errors of libraries. If they matter, the feature misses a value.
process.on('unhandledRejection', () => {});
process.on('uncaughtException', () => {});

const names = process.argv.slice(2);
// Some libraries keep connections open that nothing closes.
Promise.all((names.length ? names : [...features.keys()]).map(run)).then(() => process.exit(0));
