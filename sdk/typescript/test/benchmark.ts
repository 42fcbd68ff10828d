import { Client } from "../src/index.js";
import { REFERENCE, Server, TOKEN } from "./support.js";

const READS = 200_000;

const server = await new Server().start();
const client = new Client({ env: {}, addresses: [server.address], login: { method: "token", token: TOKEN } });
await client.get(REFERENCE);

const times = [];
for (let run = 0; run < 9; run++) {
  const start = process.cpuUsage();
  for (let read = 0; read < READS; read++) (await client.get(REFERENCE)).reveal();
  const { user, system } = process.cpuUsage(start);
  times.push(((user + system) * 1e3) / READS);
}
const median = times.sort((a, b) => a - b)[4] ?? NaN;
console.log(`cached get and reveal: ${median.toFixed(0)} ns (median of 9 runs of ${READS}, Node ${process.version})`);

await client.close();
server.stop();
