import type { Reply, Request } from "./api.js";
import { asCount, asObject } from "./json.js";
import { Secret } from "./secret.js";
import type { Settings } from "./settings.js";
import type { Instant } from "./time.js";

const JITTER_MAX = 15_000;

/** The ages, in milliseconds, up to which a value is fresh, and up to which it may be served at all. */
export interface Bounds {
  readonly ttl: number;
  readonly staleBound: number;
}

/** A value as the server sent it. */
export interface Reading extends Bounds {
  readonly secret: Secret;
  readonly sent: Instant;
}

export function readRequest(uri: string, purpose: string | undefined, settings: Settings): Request<Reading> {
  const decode = (reply: Reply) => {
    const secret = Secret.decode(uri, reply);
    return secret && { secret, sent: reply.sent, ...bounds(settings, reply.json.cache) };
  };
  return { path: "secrets/read", body: { uri, purpose }, decode };
}

/** The server's guidance can only shorten the client's bounds. */
export function bounds({ cacheTtl, maxStale, timing }: Settings, guidance: unknown): Bounds {
  if (cacheTtl === 0) return { ttl: 0, staleBound: 0 };
  const limit = (name: string) => (asCount(asObject(guidance)[name]) ?? Infinity) * 1000;
  const guided = limit("ttl_seconds");
  const ttl =
    guided < cacheTtl ? timing.jitter(guided) : cacheTtl + timing.random() * Math.min(cacheTtl / 4, JITTER_MAX);
  return { ttl, staleBound: ttl + Math.min(maxStale, limit("max_stale_seconds")) };
}
