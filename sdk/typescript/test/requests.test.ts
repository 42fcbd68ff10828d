import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { type webcrypto, createPublicKey, verify } from "node:crypto";
import type { Socket } from "node:net";
import { test } from "node:test";
import { promisify } from "node:util";

import { type ExecuteRequest, UnavailableError } from "../src/index.js";
import { refusal, retryAfter } from "../src/failure.js";
import { parseObject } from "../src/json.js";
import { Retries } from "../src/retries.js";
import { Timing } from "../src/time.js";
import { APPROLE, MOUNT, REFERENCE, type Route, Server, TOKEN, failure, printed, setUp } from "./support.js";

const CALL: ExecuteRequest = {
  connector: "http",
  slots: { key: REFERENCE },
  request: { method: "GET", url: "https://a.invalid" },
};

const malformed: Record<string, Route> = {
  "text that is not JSON": (exchange) => {
    exchange.send(200, '{"data": hunter2');
  },
  "JSON of another shape": (exchange) => {
    exchange.send(200, { data: "hunter2" });
  },
  "the page of a proxy": (exchange) => {
    exchange.send(403, "<p>hunter2</p>");
  },
  "a redirect": (exchange) => {
    exchange.send(307, "hunter2", { location: "/v1/hunter2" });
  },
  "bytes that are not HTTP": ({ response }) => response.socket?.end("hunter2\r\n\r\n"),
  "bytes that are not UTF-8": ({ response }) => response.end(Buffer.from('{"uri":"u","data":{"a":"\xff"}}', "latin1")),
  "a body that is cut off": ({ response }) =>
    response.socket?.end("HTTP/1.1 200 OK\r\ncontent-length: 99\r\n\r\nhunter2"),
  "a body over the limit": (exchange) => {
    exchange.value(1, { more: "x".repeat(16 * 1024 * 1024) });
  },
  "an error that repeats the token": (exchange) => {
    exchange.send(500, { errors: [`bad ${TOKEN}`] });
  },
};

for (const [name, route] of Object.entries(malformed)) {
  test(`unavailable, with nothing quoted: ${name}`, async (t) => {
    const { server, client } = await setUp(t);
    server.routes.set("secrets/read", route);
    const error = await failure(client.get(REFERENCE));
    assert.equal(error.kind, "unavailable");
    assert.doesNotMatch(printed(error), /hunter2|given-token/);
  });
}

test("a write accepts kinds of harm, and its refusal has the findings", async (t) => {
  const { server, client } = await setUp(t);
  let sent: unknown[] = [];
  server.routes.set("secret/data/prod/db", (exchange) => {
    sent = ["guard", "force", "stated-version"].map((name) => exchange.headers[`keyward-${name}`]);
    const finding = { kind: "in-use", variable: "A", text: "A is\nread", id: "0a" };
    exchange.send(409, { errors: ["refused"], findings: [finding] });
  });
  const error = await failure(client.put("secret/prod/db", { b: "1" }, { cas: 1, force: ["drops", "breaks"] }));
  assert.equal(error.kind, "conflict");
  assert.deepEqual(error.findings, [
    { kind: "in-use", text: "A is read", remedy: undefined, secret: undefined, variable: "A", id: "0a" },
  ]);
  assert.deepEqual(sent, ["true", "drops,breaks", "true"]);
  assert.equal((await failure(client.put("secret/prod/db", {}, { force: [""] }))).kind, "configuration");
});

test("the timeout covers a body that trickles", async (t) => {
  const { server, client } = await setUp(t, { timeoutSeconds: 0.2 });
  server.routes.set("secrets/read", ({ response }) => {
    const trickle = setInterval(() => response.write(" "), 10);
    response.on("close", () => {
      clearInterval(trickle);
    });
  });
  assert.match((await failure(client.get(REFERENCE))).message, /timed out/);
});

test("waits double up to five seconds, and follow Retry-After", () => {
  const error = new UnavailableError("");
  const retries = new Retries(600_000, new Timing(undefined, () => 0));
  assert.deepEqual(
    Array.from({ length: 8 }, () => retries.next(error)),
    [100, 200, 400, 800, 1600, 3200, 5000, 5000],
  );
  retryAfter.set(error, 9000);
  assert.equal(retries.next(error), 9000);
  assert.equal(retries.next(error, 8000), undefined);
});

test("a client moves to the next address, and stays there", async (t) => {
  const sealed = await new Server().start();
  t.after(() => {
    sealed.stop();
  });
  sealed.fail("secrets/read", 503, "SEALED");
  const { server, client } = await setUp(t, { addresses: [sealed.address] });
  await client.get("secret/a");
  await server.request("events", 1);
  await client.get("secret/b");
  assert.equal(sealed.seen("secrets/read").length, 1);
});

test("a write is repeated with its key, and purges the cache", async (t) => {
  const { server, client } = await setUp(t, { retrySeconds: 30 });
  await client.get(REFERENCE);
  server.routes.set("secret/data/prod/db", (exchange, count) => {
    if (count === 1) exchange.drop();
    else exchange.send(200, { data: { version: (server.version = 2) } });
  });
  assert.equal(await client.put("secret/prod/db", { password: "new" }, { cas: 1 }), 2);
  const [first, second] = server.seen("secret/data/prod/db").map(({ headers }) => headers["idempotency-key"]);
  assert.ok(first && first === second);
  assert.equal((await client.get(REFERENCE)).version, 2);
});

test("a refusal after a lost response does not prove the outcome, and a new token does not repeat the write", async (t) => {
  for (const text of ["permission denied", "invalid token"]) {
    const { server, client } = await setUp(t, { retrySeconds: 30, login: APPROLE });
    server.routes.set("secret/data/a", (exchange, count) => {
      if (count === 1) exchange.drop();
      else exchange.send(403, { errors: [text] });
    });
    const { kind, outcomeUnknown } = await failure(client.put("secret/a", { a: "b" }));
    assert.deepEqual([kind, outcomeUnknown, server.seen("secret/data/a").length], ["unavailable", true, 2]);
  }
});

test("the code of an error counts before its words", () => {
  for (const [headers, message, harmless] of [
    [{ "keyward-code": "UNAVAILABLE", "keyward-cause": "NO_LEADER" }, "other words", true],
    [{ "keyward-code": "UNAVAILABLE" }, "there is no leader", false],
    [{}, "there is no leader", true],
    [{}, "cannot write secret/there is no leader", false],
  ] as const) {
    const response = { status: 503, headers, text: JSON.stringify({ errors: [message] }) };
    assert.equal(refusal("https://a.invalid", response, (text) => text).harmless, harmless, message);
  }
});

test("a write is not repeated after its key has expired", async (t) => {
  const { server, client, advance } = await setUp(t, { retrySeconds: 30 });
  server.routes.set("secret/data/a", (exchange, count) => {
    advance(0, 600);
    if (count === 1) exchange.drop();
    else exchange.send(200, { data: { version: 2 } });
  });
  assert.equal((await failure(client.put("secret/a", { a: "b" }))).outcomeUnknown, true);
  assert.equal(server.seen("secret/data/a").length, 1);
});

test("nothing is sent to a mount of another kind", async (t) => {
  for (const options of [{ version: "1" }, null]) {
    const { server, client } = await setUp(t, { timeoutSeconds: 1 });
    server.routes.set(MOUNT, (exchange) => {
      exchange.send(200, { data: { options } });
    });
    const calls = [
      client.put("secret/a", {}),
      client.setAlias("secret/a", "stable", 1, { expected: null }),
      client.aliases("secret/a"),
    ];
    for (const error of await Promise.all(calls.map(failure))) assert.equal(error.kind, "invalid");
    assert.deepEqual([server.seen("secret/data/a"), server.seen("secret/aliases/a")], [[], []]);
  }
});

test("a mount is looked up until it is confirmed", async (t) => {
  const { server, client } = await setUp(t);
  server.routes.set(MOUNT, (exchange, count) => {
    if (count === 1) exchange.drop();
    else if (count === 2) exchange.problem(403, "ACCESS_DENIED");
    else exchange.send(200, { data: { options: { version: "2" } } });
  });
  server.routes.set("secret/data/a", (exchange, version) => {
    exchange.send(200, { data: { version } });
  });
  const { kind, outcomeUnknown } = await failure(client.put("secret/a", {}));
  assert.deepEqual([kind, outcomeUnknown], ["unavailable", false]);
  for (const version of [1, 2, 3]) assert.equal(await client.put("secret/a", {}), version);
  assert.equal(server.seen(MOUNT).length, 3);
});

test("a write purges the secret of an external store", async (t) => {
  const { server, client } = await setUp(t);
  await client.get("openbao+kv2://secret/a");
  server.routes.set("secret/data/a", (exchange) => {
    exchange.send(200, { data: { version: (server.version = 2) } });
  });
  await client.put("secret/a", {});
  assert.equal((await client.get("openbao+kv2://secret/a")).version, 2);
});

test("a canary reports with the purpose of its read", async (t) => {
  const { server, client } = await setUp(t, { purpose: "charge" });
  const canary = client.canary(REFERENCE, () => true);
  const report = await server.request("rotations/latest/report", 1);
  report.send(200, { state: "canary" });
  assert.deepEqual([await canary, report.body.purpose], ["passed", "charge"]);
});

test("the 409 of a proxy does not prove the outcome", async (t) => {
  const { server, client } = await setUp(t);
  server.routes.set("secret/data/a", (exchange) => {
    exchange.send(409, "<p>Conflict</p>");
  });
  assert.equal((await failure(client.put("secret/a", { a: "b" }))).outcomeUnknown, true);
});

test("arguments that would silently be ignored are refused before any request", async (t) => {
  const { server, client } = await setUp(t);
  const calls = [
    client.put("secret/a", { a: "b" }, 3 as never),
    client.put("secret/a", { a: "b" }, { options: { cas: 3 } } as never),
    client.setAlias("secret/a", "current", 1, undefined as never),
    client.grant(REFERENCE, { ttl_seconds: 1 } as never),
    client.lease("database/app", { ttl: 1 } as never),
    client.execute(CALL, { key: "kgr1_a" } as never),
    client.canary(REFERENCE, false as never),
    client.get(REFERENCE, { version: 1 } as never),
  ];
  for (const error of await Promise.all(calls.map(failure))) assert.equal(error.kind, "configuration");
  assert.throws(() => client.watch(REFERENCE, undefined as never), /must be a function/);
  assert.equal(server.seen("auth/token/lookup-self").length, 0);
});

test("a canary of a secret that does not exist is an error", async (t) => {
  const { server, client } = await setUp(t);
  server.fail("secrets/read", 404, "SECRET_VERSION_NOT_FOUND");
  assert.equal(await client.canary(REFERENCE, () => true), "none");
  server.fail("secrets/read", 404, "SECRET_NOT_FOUND");
  assert.equal((await failure(client.canary(REFERENCE, () => true))).kind, "not_found");
});

test("many calls share 16 connections", async (t) => {
  const { server, client } = await setUp(t, { login: APPROLE, cacheTtlSeconds: 0, timeoutSeconds: 600 });
  const ports = new Set<number | undefined>();
  server.routes.set("secrets/read", (exchange) => {
    ports.add(exchange.response.socket?.remotePort);
    exchange.value(1);
  });
  await Promise.all(Array.from({ length: 100 }, (_, number) => client.get(`secret/${number}`)));
  assert.ok(ports.size <= 16, `${ports.size} connections`);
});

test("a call that waits for a connection can give up, and does not delay execute", async (t) => {
  const { server, client } = await setUp(t, { login: APPROLE, timeoutSeconds: 600 });
  const write = (signal?: AbortSignal) => client.put("secret/a", { a: "b" }, { signal });
  const writes = Array.from({ length: 16 }, () => write());
  await server.request("secret/data/a", 16);
  const stop = new AbortController();
  const abandoned = write(stop.signal);
  writes.push(write());
  server.routes.set("execute", (exchange) => {
    exchange.send(200, { execution_id: "ex_1" });
  });
  await client.execute(CALL);
  stop.abort();
  await assert.rejects(abandoned, { name: "AbortError" });
  for (let number = 1; number <= 17; number++) {
    (await server.request("secret/data/a", number)).send(200, { data: { version: number } });
  }
  await Promise.all(writes);
  assert.equal(server.seen("secret/data/a").length, 17);
});

test("a connection is not used again after the process was frozen", async (t) => {
  const { server, client, advance } = await setUp(t, { login: APPROLE });
  const sockets: (Socket | null)[] = [];
  server.routes.set("execute", (exchange) => {
    sockets.push(exchange.response.socket);
    exchange.send(200, { execution_id: "ex_1" });
  });
  await client.execute(CALL);
  await client.execute(CALL);
  assert.equal(sockets[0], sockets[1]);
  advance(0, 60);
  sockets[0]?.destroy();
  await client.execute(CALL);
});

test("execute has the client's purpose, unless it has its own or a grant", async (t) => {
  const { server, client } = await setUp(t, { purpose: "billing" });
  server.routes.set("execute", (exchange) => {
    exchange.send(200, { execution_id: "ex_1" });
  });
  server.routes.set("grants", (exchange) => {
    exchange.send(201, { grant_id: "gr_1", handle: "kgr1_a" });
  });
  await client.execute(CALL);
  await client.execute({ ...CALL, purpose: "refund" });
  await client.execute(CALL, { grants: { key: await client.grant(REFERENCE, { action: "use" }) } });
  assert.deepEqual(
    server.seen("execute").map(({ body }) => body.purpose),
    ["billing", "refund", undefined],
  );
});

test("execute is repeated only if the server did not start it", async (t) => {
  const { server, client } = await setUp(t, { retrySeconds: 30 });
  server.routes.set("execute", (exchange, count) => {
    if (count === 1) exchange.problem(503, "SEALED");
    else if (count === 2) exchange.drop();
    else if (count === 3) exchange.problem(502, "EGRESS_CONNECT_FAILED", { retryable: false });
    else
      exchange.send(200, '{"execution_id":"ex_1","status":200,"body_encoding":"json","body":[12345678901234567890]}');
  });
  assert.equal((await failure(client.execute(CALL))).outcomeUnknown, true);
  assert.equal((await failure(client.execute(CALL))).outcomeUnknown, false);
  assert.equal((await client.execute(CALL)).text, "[12345678901234567890]");
  assert.equal(server.seen("execute").length, 4);
});

test("a grant is requested with a valid proof, and once more if its response was lost", async (t) => {
  const { server, client } = await setUp(t, { retrySeconds: 30 });
  server.routes.set("grants", (exchange, count) => {
    if (count === 1) exchange.send(401, { code: "USE_DPOP_NONCE" }, { "dpop-nonce": "n1" });
    else if (count === 2) exchange.drop();
    else if (count === 3) exchange.problem(409, "ALREADY_DONE");
    else exchange.send(201, { grant_id: "gr_1", handle: "kgr1_hunter2" });
  });
  assert.doesNotMatch(printed(await client.grant(REFERENCE)), /hunter2|given-token/);
  assert.equal(new Set(server.seen("grants").map(({ headers }) => headers["idempotency-key"])).size, 2);
  const [header = "", claims = "", signature = ""] = String(server.seen("grants")[3]?.headers.dpop).split(".");
  const decode = (part: string) => parseObject(Buffer.from(part, "base64url").toString()) ?? {};
  assert.deepEqual([decode(claims).nonce, decode(claims).htu], ["n1", `${server.address}/v1/grants`]);
  const key = createPublicKey({ key: decode(header).jwk as webcrypto.JsonWebKey, format: "jwk" });
  assert.ok(
    verify(
      "sha256",
      Buffer.from(`${header}.${claims}`),
      { key, dsaEncoding: "ieee-p1363" },
      Buffer.from(signature, "base64url"),
    ),
  );
});

test("a process lives during a call's backoff, and ends with an open client", async (t) => {
  const { server } = await setUp(t);
  server.routes.set("secrets/read", (exchange, count) => {
    if (count === 1) exchange.problem(503, "SEALED");
    else exchange.value(7);
  });
  server.routes.delete("auth/token/lookup-self");
  const program = `
    const { Client } = require(process.argv[1]);
    new Client({ timeoutSeconds: 600 }).get("secret/a").then((secret) => console.log(secret.version));`;
  const library = new URL("../src/index.js", import.meta.url).pathname;
  const options = { env: { KEYWARD_ADDR: server.address, KEYWARD_TOKEN: TOKEN }, timeout: 30_000 };
  const { stdout } = await promisify(execFile)(process.execPath, ["-e", program, library], options);
  assert.equal(stdout, "7\n");
});
