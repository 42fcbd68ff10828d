import assert from "node:assert/strict";
import { type TestContext, test } from "node:test";

import { Timing } from "../src/time.js";
import { APPROLE, REFERENCE, auth, failure, printed, setUp, until } from "./support.js";

const LOGIN = "auth/approle/login";
const RENEW = "auth/token/renew-self";

test("a renewal is due at two thirds of the TTL, less up to a quarter", () => {
  const due = (random: number) => new Timing(undefined, () => random).renewal({ monotonic: 0, wall: 0 }, 60).monotonic;
  assert.deepEqual([due(0), due(1)], [40, 30]);
});

test("a failed renewal is retried, and one that is cut short leads to a login", async (t) => {
  const { server, client, advance } = await setUp(t, { running: true, login: APPROLE, cacheTtlSeconds: 9000 });
  await client.get(REFERENCE);
  server.routes.set(RENEW, (exchange, count) => {
    if (count === 1) exchange.problem(503, "SEALED");
    else exchange.send(200, auth(1, 500));
  });
  advance(2000);
  await server.request(LOGIN, 2);
  assert.equal(server.seen(RENEW).length, 2);
  assert.equal((await server.request("secrets/read", 2)).headers["x-vault-token"], "s.token-2");
});

test("a given token is looked up and renewed", async (t) => {
  const { server, client } = await setUp(t, { running: true });
  server.routes.set("auth/token/lookup-self", (exchange) => {
    exchange.send(200, { data: { ttl: 0.1, renewable: true } });
  });
  await client.get(REFERENCE);
  await server.request(RENEW, 1);
});

test("an expired token is not sent", async (t) => {
  const { server, client, advance } = await setUp(t, { login: APPROLE });
  await client.get("secret/a");
  advance(0, 3000);
  await client.get("secret/b");
  assert.ok(
    server
      .seen("secrets/read")
      .slice(1)
      .every(({ headers }) => headers["x-vault-token"] === "s.token-2"),
  );
});

test("a report waits for a token that has not expired", async (t) => {
  const { server, client, advance } = await setUp(t, { login: APPROLE });
  await client.get(REFERENCE);
  server.routes.delete(LOGIN);
  advance(3000);
  (await server.request(LOGIN, 2)).send(200, auth(2, 3000));
  assert.equal((await server.request("sdk/report", 1)).headers["x-vault-token"], "s.token-2");
});

test("a rejected token purges the cache, and its request is repeated once", async (t) => {
  const { server, client } = await setUp(t, { login: APPROLE });
  await client.get("secret/a");
  server.fail("secrets/read", 401, "INVALID_TOKEN");
  assert.equal((await failure(client.get("secret/b"))).kind, "unauthenticated");
  assert.equal((await failure(client.get("secret/a"))).kind, "unauthenticated");
  assert.ok(server.seen(LOGIN).length <= 4);
});

test("many calls make one refused login", async (t) => {
  const { server, client } = await setUp(t, { login: APPROLE });
  server.routes.set(LOGIN, (exchange) => {
    exchange.send(400, { errors: [`invalid ${APPROLE.secretId}`] });
  });
  for (let call = 0; call < 50; call++) {
    const error = await failure(client.get(`secret/${call}`));
    assert.equal(error.kind, "unauthenticated");
    assert.doesNotMatch(printed(error), /the-secret-id/);
  }
  assert.equal(server.seen(LOGIN).length, 1);
});

test("tokens that are rejected at once pause the logins", async (t) => {
  const { server, client, advance } = await setUp(t, { login: APPROLE });
  server.fail("secrets/read", 401, "INVALID_TOKEN");
  for (let call = 0; call < 10; call++) assert.equal((await failure(client.get(REFERENCE))).kind, "unauthenticated");
  assert.equal(server.seen(LOGIN).length, 3);
  server.routes.set("secrets/read", (exchange) => {
    exchange.value(1);
  });
  advance(2);
  assert.equal((await client.get(REFERENCE)).version, 1);
});

function term(seconds: number, maxSeconds: number) {
  const time = (offset: number) => new Date(offset * 1000).toISOString();
  return { ttl_seconds: seconds, renewable: true, expires_at: time(seconds), max_expires_at: time(maxSeconds) };
}

async function setUpLease(t: TestContext) {
  const { server, client, advance } = await setUp(t, { login: APPROLE });
  server.routes.set("leases", (exchange, count) => {
    exchange.send(201, {
      lease_id: `ls_${count}`,
      data: { username: `user-${count}`, password: "hunter2" },
      ...term(300, 400),
    });
    server.routes.set(`leases/ls_${count}/revoke`, (revocation) => {
      revocation.send(200, { state: "revoked" });
    });
  });
  const lease = await client.lease("database/app");
  const user = () =>
    lease.credentials().then(
      ({ username }) => username,
      () => "none",
    );
  return { server, client, advance, lease, user };
}

test("a lease is renewed, replaced before its maximum, and revoked with the client", async (t) => {
  const { server, client, advance, lease, user } = await setUpLease(t);
  assert.doesNotMatch(printed(lease) + printed(await lease.credentials()), /hunter2/);
  advance(200);
  (await server.request("leases/ls_1/renew", 1)).send(200, term(200, 200));
  advance(130);
  await until(async () => {
    advance(0.05);
    return (await user()) === "user-2";
  });
  await client.close();
  assert.deepEqual([server.seen("leases/ls_1/revoke").length, server.seen("leases/ls_2/revoke").length], [0, 1]);
  assert.equal((await failure(lease.credentials())).kind, "configuration");
});

test("in an outage, a lease is served until it expires", async (t) => {
  const { server, advance, user } = await setUpLease(t);
  for (const path of ["leases", "leases/ls_1/renew"]) server.fail(path, 503, "SEALED");
  advance(250);
  await server.request("leases/ls_1/renew", 1);
  assert.equal(await user(), "user-1");
  advance(50);
  assert.equal(await user(), "none");
});

for (const event of [{ type: "lease_revoked", lease_id: "ls_1" }, { type: "token_revoked" }]) {
  test(`after ${event.type}, a lease is not served even in an outage`, async (t) => {
    const { server, user } = await setUpLease(t);
    server.fail("leases", 503, "SEALED");
    server.emit(event);
    await server.request("leases", 2);
    assert.equal(await user(), "none");
  });
}

test("the revocations of other leases do not bring a revoked account back", async (t) => {
  const { server, user } = await setUpLease(t);
  server.fail("leases", 503, "SEALED");
  const events = Array.from({ length: 100 }, (_, number) => ({ type: "lease_revoked", lease_id: `ls_${number + 1}` }));
  server.seen("events")[0]?.response.write(events.map((event) => `data: ${JSON.stringify(event)}\n\n`).join(""));
  await server.request("leases", 2);
  assert.equal(await user(), "none");
});

test("a lease is replaced when its token is", async (t) => {
  const { server, client, user } = await setUpLease(t);
  server.routes.set("secrets/read", (exchange, count) => {
    if (count === 1) exchange.problem(401, "INVALID_TOKEN");
    else exchange.value(1);
  });
  await client.get(REFERENCE);
  assert.equal(await user(), "user-2");
});

test("an account that arrives after its caller gave up is revoked", async (t) => {
  const { server, client } = await setUp(t);
  server.fail("leases/ls_1/revoke", 404, "LEASE_NOT_FOUND");
  const controller = new AbortController();
  const lease = client.lease("database/app", controller);
  const request = await server.request("leases", 1);
  controller.abort();
  await assert.rejects(lease, { name: "AbortError" });
  request.send(201, { lease_id: "ls_1", data: { username: "u", password: "p" }, ...term(300, 400) });
  await server.request("leases/ls_1/revoke", 1);
});
