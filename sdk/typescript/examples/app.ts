// For each line of input, reads the database password and prints its version.
import { createInterface } from "node:readline";

import { Client, KeywardError } from "keyward";

const secrets = new Client();
const lines = createInterface({ input: process.stdin })[Symbol.asyncIterator]();

while (!(await lines.next()).done) {
  try {
    const password = await secrets.get("secret/prod/app/db#password");
    console.log(`version ${String(password.version)}${password.stale ? " (stale)" : ""}`);
  } catch (error) {
    if (!(error instanceof KeywardError)) throw error;
    console.log(`error ${error.kind}`);
  }
}

await secrets.close();
