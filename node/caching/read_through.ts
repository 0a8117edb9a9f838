// Read-through with one filler, and delete on write, with node-redis: node read_through.ts HOST:PORT

import { createClient, createClientPool } from "redis";

type Row = string | null;

// A read that waits blocks its connection. So reads take a pool, and the fills that they wait for do not.
const filling = createClient({ url: `redis://${process.argv[2]}` });
const cache = createClientPool({ url: `redis://${process.argv[2]}` });
const database = new Map<string, string>();

async function read(key: string, load: (key: string) => Promise<Row>): Promise<Row> {
  const [state, value, token] = await cache.execute((client) =>
    client.sendCommand<Row[]>(["CACHE", "GET", key, "WAIT", "2000"]),
  );
  if (token === null) return state === "miss" ? load(key) : value;
  const row = await load(key).catch(async (error) => {
    await filling.sendCommand(["CACHE", "RELEASE", key, token]);
    throw error;
  });
  if (row === null) await filling.sendCommand(["CACHE", "SETNULL", key, token, "EX", "30"]);
  else await filling.sendCommand(["CACHE", "SET", key, token, row, "EX", "300", "STALE", "60000"]);
  return row;
}

async function write(key: string, value: string) {
  database.set(key, value);
  await filling.del(key); // After the commit.
}

async function query(key: string): Promise<Row> {
  console.log("query");
  return database.get(key) ?? null;
}

async function main() {
  await Promise.all([cache.connect(), filling.connect()]);
  console.log((await read("user:1", query)) ?? "no row");
  console.log((await read("user:1", query)) ?? "no row");
  await write("user:1", "Ada");
  console.log(await read("user:1", query));
  console.log(await read("user:1", query));
  await Promise.all([cache.close(), filling.close()]);
}

main();
