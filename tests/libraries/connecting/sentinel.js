// Runs each line of standard input as a command, at the server that the Sentinels in the arguments name.
// The first argument chooses the client: ioredis or node-redis.

const readline = require("node:readline");

async function connect(kind, ...addresses) {
  const sentinels = addresses.map((address) => address.split(":")).map(([host, port]) => ({ host, port: Number(port) }));
  if (kind === "ioredis") {
    const client = new (require("ioredis"))({ sentinels, name: "mymaster", failoverDetector: true }).on("error", console.error);
    return (words) => client.call(...words);
  }
  const client = require("redis").createSentinel({ name: "mymaster", sentinelRootNodes: sentinels }).on("error", console.error);
  await client.connect();
  return (words) => client.sendCommand(false, words);
}

async function main() {
  const send = await connect(...process.argv.slice(2));
  for await (const line of readline.createInterface({ input: process.stdin })) {
    console.log(await send(line.split(" ")).then(String, (error) => `error ${error.message}`));
  }
  process.exit();
}

main();
