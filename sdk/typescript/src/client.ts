/// <reference lib="esnext.disposable" preserve="true" />
import { type Api, type Reply, type Request, noContent } from "./api.js";
import { acceptedHarm, checkFunction, checkOptions } from "./arguments.js";
import { Cache } from "./cache.js";
import { ConfigurationError, KeywardError, NotFoundError } from "./errors.js";
import { EventStream } from "./events.js";
import { type ExecuteOptions, type ExecuteRequest, type ExecuteResult, execute } from "./execute.js";
import { Grant, type GrantOptions } from "./grant.js";
import { type JsonObject, asCount, asObject, asString, isObject, stringify } from "./json.js";
import { LeaseKeeper } from "./lease-keeper.js";
import { Lease, type LeaseOptions } from "./lease.js";
import { Mounts } from "./mounts.js";
import type { ClientOptions } from "./options.js";
import { readRequest } from "./read.js";
import { type Reference, parseReference, referencesTo, vaultPath } from "./reference.js";
import { Reporter } from "./reporter.js";
import { Credentials, type CredentialsProvider, Secret } from "./secret.js";
import { Session } from "./session.js";
import { type Settings, resolveSettings } from "./settings.js";
import { type CallOptions, abortable, foreground, ignore, onAbort, within } from "./wait.js";
import type { WatchCallback } from "./watcher.js";

const TICK = 250;
const CLOSE_MAX = 1800;

/** A value that can be stored. A `bigint` keeps all its digits. */
export type JsonValue =
  string | number | bigint | boolean | null | readonly JsonValue[] | { readonly [key: string]: JsonValue };

export interface PutOptions extends CallOptions {
  /** Writes only if this is the current version; 0 if there must be none. */
  cas?: number | undefined;
  /** The harm to accept: kinds, such as `drops`, and the ids of single findings. */
  force?: readonly string[] | undefined;
}

export interface AliasOptions extends CallOptions {
  /** The version that the alias points to now, or null if it does not exist. */
  expected: number | null;
  /** The harm to accept: kinds, such as `drops`, and the ids of single findings. */
  force?: readonly string[] | undefined;
}

/** `none` means that the secret has no canary. */
export type CanaryOutcome = "passed" | "failed" | "none";

/**
 * A connection to one cluster, with one identity and one cache. Create one for the whole application.
 *
 * A reference is `mount/path[#key][?version=N|?alias=NAME]`, or a URI. Calls reject with a `KeywardError`.
 */
export class Client implements AsyncDisposable {
  readonly #settings: Settings;
  readonly #lifetime = new AbortController();
  readonly #session: Session;
  readonly #api: Api;
  readonly #mounts: Mounts;
  readonly #cache: Cache;
  readonly #events: EventStream;
  readonly #reporter: Reporter;
  readonly #leases = new Set<LeaseKeeper>();
  #ticker: NodeJS.Timeout | undefined;
  #closed: Promise<void> | undefined;

  /** Checks the settings, and sends nothing. Throws `ConfigurationError`. */
  constructor(options: ClientOptions = {}) {
    const settings = (this.#settings = resolveSettings(options));
    const lifetime = this.#lifetime.signal;
    this.#session = new Session(settings, lifetime, {
      replaced: () => {
        this.#cache.expire();
      },
      rejected: (token, isCurrent) => {
        if (isCurrent) this.#cache.purge();
        for (const lease of this.#leases) lease.tokenRejected(token);
      },
    });
    this.#api = this.#session.api;
    this.#mounts = new Mounts(this.#api);
    this.#events = new EventStream(this.#session, settings.timing, lifetime, (event) => {
      this.#cache.apply(event);
      for (const lease of this.#leases) lease.apply(event);
    });
    this.#reporter = new Reporter(this.#session, settings.timing, () => this.#cache.holds());
    this.#cache = new Cache({
      settings,
      lifetime,
      api: this.#api,
      counts: this.#reporter.counts,
      listen: () => this.#events.listen(),
      changed: () => {
        this.#reporter.changed();
      },
    });
  }

  /** Reads a secret through the cache. Call it for each use of the value, and do not keep the result. */
  async get(reference: string, options?: CallOptions): Promise<Secret> {
    this.#begin(options);
    const now = this.#settings.timing.now();
    const entry = this.#cache.entry(reference, now);
    return entry.fresh(now) ?? this.#join(entry.get(), options);
  }

  /** Says that another system rejected this version, and returns the current one. Callers share one request. */
  async invalidate(secret: Secret, options?: CallOptions): Promise<Secret> {
    this.#begin(options);
    if (!(secret instanceof Secret)) throw new ConfigurationError("`invalidate` takes the result of `get`");
    return this.#join(this.#cache.entry(secret.uri, this.#settings.timing.now()).invalidate(secret), options);
  }

  /**
   * Calls back with the first value, each other value, and the error when the value is lost, until the returned function
   * is called or the signal aborts. Errors of the callback are ignored. A watch does not keep the process alive.
   */
  watch(reference: string, callback: WatchCallback, options?: CallOptions): () => void {
    this.#begin(options);
    checkFunction(callback, "the callback");
    const stop = this.#cache.watch(reference, callback);
    const forget = onAbort([options?.signal], stop);
    return () => {
      forget();
      stop();
    };
  }

  /** Returns a function for connection pools, which gives the keys `username` and `password` of one version. */
  credentials(reference: string): CredentialsProvider {
    if (parseReference(reference).hasKey) throw new ConfigurationError("`credentials` takes a reference without a key");
    return async (options) => {
      // A pool may pass arguments of its own.
      const secret = await this.get(reference, { signal: options?.signal });
      const period = secret.keys().includes("rotation_period") ? Number(secret.field("rotation_period").reveal()) : 0;
      return new Credentials(
        secret.field("username").reveal(),
        secret.field("password").reveal(),
        period || Infinity,
        secret.stale,
      );
    };
  }

  /**
   * Writes a version with exactly these keys, and returns its number. If nothing differs, no version is added.
   * A failed `cas` is a `ConflictError`, and so is harm that `force` does not accept, which has `findings`.
   */
  put(reference: string, data: Readonly<Record<string, JsonValue>>, options: PutOptions = {}): Promise<number> {
    return this.#call(options, ["cas", "force"], () => {
      const secret = parseReference(reference);
      const { cas, signal } = options;
      // A key without a value would silently be missing from the new version.
      if (!isObject(data) || Object.values<unknown>(data).includes(undefined)) {
        throw new ConfigurationError("the data must be an object whose keys all have a value");
      }
      const body = { data, options: cas === undefined ? undefined : { cas } };
      const headers: Record<string, string> = { "keyward-guard": "true" };
      const force = acceptedHarm(options.force);
      if (force) headers["keyward-force"] = force.join(",");
      if (cas !== undefined) headers["keyward-stated-version"] = "true";
      const conceal = Object.values(data).filter((value) => typeof value === "string");
      const decode = ({ json }: Reply) => asCount(asObject(json.data).version);
      return this.#change(secret, { path: vaultPath(secret, "data"), body, headers, conceal, signal, decode });
    });
  }

  /** Points an alias to a version. If it does not point to `expected`, this is a `ConflictError`. */
  setAlias(reference: string, alias: string, version: number, options: AliasOptions): Promise<void> {
    return this.#call(options, ["expected", "force"], async () => {
      const secret = parseReference(reference);
      const body = { alias, version, expected_previous_version: options.expected, force: acceptedHarm(options.force) };
      await this.#change(secret, {
        path: vaultPath(secret, "aliases"),
        body,
        signal: options.signal,
        decode: noContent,
      });
    });
  }

  /** Returns the version that each alias points to. */
  aliases(reference: string, options: CallOptions = {}): Promise<Record<string, number>> {
    const decode = ({ json }: Reply) => {
      const { aliases } = asObject(json.data);
      return isObject(aliases) ? (aliases as Record<string, number>) : undefined;
    };
    return this.#call(options, [], async () => {
      const secret = parseReference(reference);
      const path = vaultPath(secret, "aliases");
      await this.#mounts.check(secret.mount, options.signal);
      return this.#api.call({ method: "GET", path, signal: options.signal, decode });
    });
  }

  /** Issues a grant that is bound to a key in this client's memory. */
  grant(reference: string, options: GrantOptions = {}): Promise<Grant> {
    return this.#call(options, ["action", "purpose", "ttlSeconds", "maxUses", "destination"], () => {
      const purpose = options.purpose ?? this.#settings.purpose;
      return Grant.issue(this.#api, parseReference(reference).uri, { ...options, purpose });
    });
  }

  /** Has the server make a call with secrets that this process never sees. The call is never made twice. */
  execute(request: ExecuteRequest, options: ExecuteOptions = {}): Promise<ExecuteResult> {
    return this.#call(options, ["grants"], () => {
      const target = request.capture && parseReference(request.capture.to);
      const call = execute(this.#api, request, options, this.#settings.purpose);
      return target ? this.#updateCache(target, call) : call;
    });
  }

  /** Gets an account of a database role, `mount/role`, and keeps a valid one until the lease is closed. */
  lease(role: string, options: LeaseOptions = {}): Promise<Lease> {
    return this.#call(options, ["purpose", "ttlSeconds"], async () => {
      const { uri } = parseReference(role, "keyward+db://");
      const purpose = options.purpose ?? this.#settings.purpose;
      await abortable(this.#events.listen(), [options.signal]);
      const keeper = new LeaseKeeper(uri, { ...options, purpose }, this.#session, this.#settings.timing);
      this.#leases.add(keeper);
      try {
        await abortable(keeper.credentials(), [options.signal]);
      } catch (error) {
        // Revokes an account that arrives after the caller has given up.
        keeper.close(undefined).catch(ignore);
        throw error;
      }
      return new Lease(keeper);
    });
  }

  /** Tries the version behind the alias `next`, and reports the result. The probe fails by throwing or returning false. */
  canary(reference: string, probe: (secret: Secret) => unknown, options: CallOptions = {}): Promise<CanaryOutcome> {
    return this.#call(options, [], async () => {
      checkFunction(probe, "the probe");
      const { uri, base } = parseReference(reference);
      const { signal } = options;
      if (uri.includes("?")) throw new ConfigurationError("`canary` takes a reference without version and alias");
      const next = await this.#api
        .call({ ...readRequest(`${uri}?alias=next`, this.#settings.purpose, this.#settings), signal })
        .catch((error: unknown) => {
          // Neither a wrong path nor a new version that lacks the key is the absence of a canary.
          if (!(error instanceof NotFoundError) || /^SECRET_(KEY_)?NOT_FOUND$/.test(error.code ?? "")) throw error;
        });
      if (!next) return "none";
      const probing = Promise.resolve(next.secret).then(probe);
      const passed = await abortable(
        probing.then(
          (result) => result !== false,
          () => false,
        ),
        [signal, this.#lifetime.signal],
      );
      const body = { uri: base, purpose: this.#settings.purpose, ...(passed ? { ok: 1 } : { errors: 1 }) };
      const decode = ({ json }: Reply) => asString(json.state);
      try {
        await this.#api.call({ path: "rotations/latest/report", body, repeat: "keyed", signal, decode });
      } catch (error) {
        // The canary has ended meanwhile, or `next` was set without a rotation.
        if (error instanceof KeywardError && /^ROTATION_(NOT_FOUND|STATE_CONFLICT)$/.test(error.code ?? ""))
          return "none";
        throw error;
      }
      return passed ? "passed" : "failed";
    });
  }

  /** Stops background work, revokes managed leases, empties the cache and sends a last report. Takes two seconds at most. */
  close(): Promise<void> {
    return (this.#closed ??= foreground(async () => {
      clearInterval(this.#ticker);
      this.#lifetime.abort(closedError());
      this.#cache.close();
      const limit = new AbortController();
      const revocations = [...this.#leases].map((lease) => lease.close(limit.signal, true));
      await within(CLOSE_MAX, Promise.allSettled([...revocations, this.#reporter.close(limit.signal)]));
      limit.abort(closedError());
      this.#api.close();
    }));
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  toString(): string {
    return `Client(${this.#settings.addresses.join(", ")})`;
  }

  #begin<O extends CallOptions>(options: O | undefined, names?: readonly (keyof O & string)[]): void {
    if (this.#closed) throw closedError();
    if (options !== undefined || names) checkOptions(options as O, [...(names ?? []), "signal"]);
    options?.signal?.throwIfAborted();
    this.#ticker ??= setInterval(() => {
      this.#tick();
    }, TICK).unref();
  }

  /** `names` are the options beside `signal`. */
  #call<O extends CallOptions, T>(
    options: O,
    names: readonly (keyof O & string)[],
    work: () => Promise<T>,
  ): Promise<T> {
    return foreground(() => {
      this.#begin(options, names);
      return work();
    });
  }

  /** Waits for work that other callers share, and which therefore outlives the signal. */
  #join<T>(work: Promise<T>, options: CallOptions | undefined): Promise<T> {
    return foreground(() => abortable(work, [options?.signal, this.#lifetime.signal]));
  }

  async #change<T>(secret: Reference, request: Request<T> & { body: JsonObject }): Promise<T> {
    // Invalid data is refused before any request, and the caller may change its object during the lookup.
    const body = stringify(request.body);
    await this.#mounts.check(secret.mount, request.signal);
    return this.#updateCache(secret, this.#api.call({ ...request, body, repeat: "keyed" }));
  }

  async #updateCache<T>(secret: Reference, change: Promise<T>): Promise<T> {
    // Vault's paths ignore the scheme, which differs for an external store.
    const isChanged = referencesTo(secret.base);
    try {
      const result = await change;
      this.#cache.purge(isChanged);
      return result;
    } catch (error) {
      // The cached value may be out of date, but it is still needed if this is an outage.
      if (!(error instanceof KeywardError) || error.outcomeUnknown || error.kind === "conflict")
        this.#cache.expire(isChanged);
      throw error;
    }
  }

  #tick(): void {
    const now = this.#settings.timing.now();
    for (const lease of this.#leases) if (lease.isFinished) this.#leases.delete(lease);
    if (this.#leases.size > 0) this.#session.followFile(now);
    for (const part of [this.#session, this.#events, this.#cache, ...this.#leases, this.#reporter]) part.tick(now);
  }
}

function closedError(): ConfigurationError {
  return new ConfigurationError("the client is closed");
}
