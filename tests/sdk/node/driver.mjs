// Runs the operations of the scenario suite with the installed package: one JSON line in, one out.
import process from "node:process";
import { createInterface } from "node:readline";
import { inspect } from "node:util";

import { Client, KeywardError } from "keyward";

const offsets = { monotonic: 0, wall: 0 };
const clock = { monotonic: () => performance.now() + offsets.monotonic, wall: () => Date.now() + offsets.wall };
const [secrets, updates, providers, grants, leases] = Array.from({ length: 5 }, () => new Map());
let client;

function printed(value) {
  const all = { showHidden: true, customInspect: false, depth: Infinity };
  const copy = typeof value.credentials === "function" ? {} : structuredClone(value);
  return [
    String(value),
    JSON.stringify(value),
    inspect(value),
    inspect(value, all),
    inspect({ ...value }),
    inspect(copy),
  ].join("\n");
}

const valueOf = (secret) => (secret.keys().length === 1 ? secret.reveal() : null);
const plain = ({ username, password }) => ({ username, password });

function described(secret) {
  const fields = Object.fromEntries(secret.keys().map((key) => [key, secret.field(key).reveal()]));
  return {
    value: valueOf(secret),
    fields,
    version: secret.version ?? null,
    stale: secret.stale,
    text: printed(secret),
  };
}

async function concurrently(callers, call) {
  const values = Object.create(null);
  let errors = 0;
  for (const result of await Promise.allSettled(Array.from({ length: callers }, call))) {
    if (result.status === "rejected") errors++;
    else values[valueOf(result.value)] = (values[valueOf(result.value)] ?? 0) + 1;
  }
  return { values, errors };
}

const operations = {
  open(request) {
    client = new Client({
      cacheTtlSeconds: request.cache_ttl_seconds,
      maxStaleSeconds: request.max_stale_seconds,
      failOpenOnRefreshError: request.fail_open_on_refresh_error,
      failOpenOnExplicitRevocation: request.fail_open_on_explicit_revocation,
      timeoutSeconds: request.timeout_seconds,
      retrySeconds: request.retry_seconds,
      purpose: request.purpose,
      clock,
    });
    providers.clear();
    return { text: printed(client) };
  },
  async get({ ref }) {
    secrets.set(ref, await client.get(ref));
    return described(secrets.get(ref));
  },
  get_many: ({ ref, callers }) => concurrently(callers, () => client.get(ref)),
  invalidate: ({ ref, callers = 1 }) => concurrently(callers, () => client.invalidate(secrets.get(ref))),
  advance({ monotonic = 0, wall = 0 }) {
    offsets.monotonic += monotonic * 1000;
    offsets.wall += wall * 1000;
  },
  watch({ ref }) {
    const seen = [];
    updates.set(ref, seen);
    client.watch(ref, (update) =>
      seen.push(update instanceof KeywardError ? { error: update.kind } : { value: valueOf(update) }),
    );
  },
  watched: ({ ref }) => updates.get(ref),
  async credentials({ ref }) {
    if (!providers.has(ref)) providers.set(ref, client.credentials(ref));
    return plain(await providers.get(ref)());
  },
  put: ({ ref, data, cas, force }) => client.put(ref, data, { cas: cas ?? undefined, force }),
  set_alias: ({ ref, alias, version, expected = null, force }) =>
    client.setAlias(ref, alias, version, { expected, force }),
  aliases: ({ ref }) => client.aliases(ref),
  async grant({ name, ref, action, purpose, ttl_seconds, max_uses }) {
    const grant = await client.grant(ref, { action, purpose, ttlSeconds: ttl_seconds, maxUses: max_uses });
    grants.set(name, grant);
    return { id: grant.id, bound: grant.thumbprint !== undefined, text: printed(grant) };
  },
  grant_read: async ({ name }) => described(await grants.get(name).read()),
  grant_revoke: ({ name }) => grants.get(name).revoke(),
  async execute({ request, grants: names }) {
    const bySlot = Object.entries(names ?? {}).map(([slot, name]) => [slot, grants.get(name)]);
    const { status, body } = await client.execute(request, { grants: Object.fromEntries(bySlot) });
    return { status, body };
  },
  async lease({ name, role }) {
    leases.set(name, await client.lease(role));
    return { text: printed(leases.get(name)) };
  },
  lease_credentials: async ({ name }) => plain(await leases.get(name).credentials()),
  lease_close: ({ name }) => leases.get(name).close(),
  async canary({ ref, pass }) {
    let value = null;
    const outcome = await client.canary(ref, (secret) => {
      value = valueOf(secret);
      if (!pass) throw new Error("the probe failed");
    });
    return { outcome, value };
  },
  close: () => client.close(),
};

// Whole numbers that a double would round become bigints.
function parse(line) {
  const marked = line.replace(/"(?:[^"\\]|\\.)*"|[-\d][\d.eE+-]*/g, (token) =>
    /^-?\d{16,}$/.test(token) ? `{"$bigint":"${token}"}` : token,
  );
  return JSON.parse(marked, (_, value) => (value?.$bigint ? BigInt(value.$bigint) : value));
}

async function answer(request) {
  try {
    return { ok: (await operations[request.op](request)) ?? null };
  } catch (error) {
    if (!(error instanceof KeywardError)) throw error;
    const { kind, code = null, status = null, hint = null, outcomeUnknown } = error;
    const findings = error.findings.map(({ kind, variable = null, id }) => ({ kind, variable, id }));
    return { error: { kind, code, status, hint, findings, outcome_unknown: outcomeUnknown, text: printed(error) } };
  }
}

for await (const line of createInterface({ input: process.stdin })) {
  process.stdout.write(`${JSON.stringify(await answer(parse(line)))}\n`);
}
