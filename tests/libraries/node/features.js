/**
 * What every feature needs: its registration, the server that it uses, and how to wait for a condition.
 *
 * A feature is an asynchronous function that uses a library as an application would, and throws if a value is wrong.
 * `main.js` runs all of them at the same time, so each uses keys of its own.
 */
const { Redis, Cluster } = require('ioredis');

const features = new Map();

/** How long a condition may take to become true. It only ends features that hang. */
const DEADLINE_MS = 20_000;

const [host, port] = process.env.ADDRESS.split(':');
/** `node`, `proxy` or `cluster`: libraries use their cluster clients only in a cluster. */
const way = process.env.WAY;

/** The server under test, as one feature sees it. */
class Server {
  host = host;
  port = Number(port);
  isCluster = way === 'cluster';

  constructor(feature) {
    /** The prefix of the feature's keys. It differs from run to run. */
    this.prefix = `${way}-${process.pid}:${feature}`;
  }

  /** Returns the URL of a database. */
  url(database = 0) {
    return `redis://${host}:${port}/${database}`;
  }

  /** Returns the options of a client of node-redis. */
  options(database = 0) {
    return { url: this.url(database), socket: { connectTimeout: DEADLINE_MS } };
  }

  /** Returns the options of a cluster client of node-redis. */
  clusterOptions() {
    return { rootNodes: [this.options()], defaults: { socket: { connectTimeout: DEADLINE_MS } } };
  }

  /** Returns a new client of ioredis. */
  ioredis(options = {}) {
    return this.isCluster ? new Cluster([{ host, port: this.port }], options) : new Redis(this.port, host, options);
  }
}

/** Registers a function as a feature. `name` is its name in the table of `libraries.rs`. */
function feature(name, run) {
  features.set(name, run);
}

/** Waits until a condition is true. */
async function until(what, condition) {
  const end = Date.now() + DEADLINE_MS;
  while (!(await condition())) {
    if (Date.now() > end) throw new Error(`gave up waiting until ${what}`);
    await new Promise((resolve) => setTimeout(resolve, 20));
  }
}

/** Returns the statuses of requests that are sent one after another. */
async function statuses(count, send) {
  const answers = [];
  for (let request = 0; request < count; request++) answers.push((await send()).status);
  return answers;
}

/** Serves an Express application on a free port, and returns its address. */
async function serve(application) {
  const pages = application.listen(0, '127.0.0.1');
  await new Promise((resolve) => pages.once('listening', resolve));
  return `http://127.0.0.1:${pages.address().port}`;
}

module.exports = { Server, feature, features, serve, statuses, until };
