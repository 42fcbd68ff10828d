import { X509Certificate } from "node:crypto";
import { isIP } from "node:net";
import tls from "node:tls";

import { checkOptions } from "./arguments.js";
import { Prover } from "./dpop.js";
import { type Environment, headerValue, readFolder, readText, variable } from "./environment.js";
import { ConfigurationError, systemCode } from "./errors.js";
import { asCount } from "./json.js";
import { serverOfLogin, type TokenSource, tokenSource } from "./login.js";
import type { ClientOptions } from "./options.js";
import { Timing } from "./time.js";

/** Checked settings. Durations are in milliseconds. */
export interface Settings {
  /** URLs without a final slash. */
  readonly addresses: readonly string[];
  readonly tls: tls.ConnectionOptions;
  readonly namespace: string | undefined;
  readonly timeout: number;
  readonly retry: number;
  readonly cacheTtl: number;
  /** 0 if expired values are not served. */
  readonly maxStale: number;
  readonly purpose: string | undefined;
  readonly source: TokenSource;
  /** The key to which tokens are bound, if they are. */
  readonly prover: Prover | undefined;
  readonly timing: Timing;
}

const OPTIONS = [
  "addresses",
  "login",
  "bindToken",
  "dpopKeyFile",
  "caFile",
  "caPem",
  "tlsServerName",
  "clientCertFile",
  "clientKeyFile",
  "namespace",
  "timeoutSeconds",
  "retrySeconds",
  "cacheTtlSeconds",
  "maxStaleSeconds",
  "failOpenOnRefreshError",
  "failOpenOnExplicitRevocation",
  "purpose",
  "env",
  "clock",
  "random",
] as const;

export function resolveSettings(options: ClientOptions): Settings {
  checkOptions(options, OPTIONS);
  const env = options.env ?? process.env;
  // The types do not bind callers in JavaScript, where the string "false" would count as true.
  const { failOpenOnRefreshError = true, failOpenOnExplicitRevocation = false }: Record<string, unknown> = {
    ...options,
  };
  if (failOpenOnExplicitRevocation !== false) {
    throw new ConfigurationError("failOpenOnExplicitRevocation must be false: a revoked value is never served");
  }
  if (typeof failOpenOnRefreshError !== "boolean")
    throw new ConfigurationError("failOpenOnRefreshError must be a boolean");
  const timeout = milliseconds(options.timeoutSeconds ?? timeoutFrom(env) ?? 5, "timeoutSeconds");
  if (timeout === 0) throw new ConfigurationError("the timeout must be more than 0");
  const maxStale = milliseconds(options.maxStaleSeconds ?? 365 * 86_400, "maxStaleSeconds");
  const namespace = options.namespace ?? variable(env, "NAMESPACE")?.value;
  const purpose = options.purpose ?? variable(env, "PURPOSE")?.value;
  if (purpose !== undefined && !/^[a-z][a-z0-9-]{1,63}$/.test(purpose)) {
    throw new ConfigurationError("a purpose is 2 to 64 of a-z, 0-9 and -, beginning with a letter");
  }
  const texts = options.addresses ?? variable(env, "ADDR")?.value.split(",");
  const named = texts && addresses(texts);
  const stored = serverOfLogin(options.login, env, named);
  const urls = named ?? addresses(stored?.addresses ?? ["https://127.0.0.1:8200"]);
  const usesTls = urls.some((url) => url.startsWith("https:"));
  const ca = authorities(options, env) ?? stored?.ca;
  const hasOwnCa = options.caFile !== undefined || options.caPem !== undefined;
  const withSystem = (!hasOwnCa && flag(env, "TRUST_SYSTEM")) || ca === undefined;
  // An authority identifies the server only if no other is trusted.
  const source = tokenSource(options.login, env, { addresses: urls, ca: withSystem ? undefined : ca });
  return {
    addresses: urls,
    tls: tlsOptions(options, env, ca, usesTls && withSystem),
    namespace: namespace ? headerValue(namespace, "the namespace") : undefined,
    timeout,
    retry: milliseconds(options.retrySeconds ?? 30, "retrySeconds"),
    cacheTtl: milliseconds(options.cacheTtlSeconds ?? 60, "cacheTtlSeconds"),
    maxStale: failOpenOnRefreshError ? maxStale : 0,
    purpose,
    source,
    prover: prover(options, env, source),
    timing: new Timing(options.clock, options.random),
  };
}

function prover(options: ClientOptions, env: Environment, source: TokenSource): Prover | undefined {
  const binds: unknown = options.bindToken ?? flag(env, "BIND_TOKEN");
  if (typeof binds !== "boolean") throw new ConfigurationError("bindToken must be a boolean");

  const stored = source.kind === "given" ? source.keyFile : undefined;
  const file = options.dpopKeyFile ?? keyFileFrom(env) ?? stored;
  if (file) return new Prover(file);
  if (binds && source.kind === "given") {
    throw new ConfigurationError("only a login can bind a token; for one that is bound already, set KEYWARD_DPOP_KEY");
  }
  return binds ? new Prover() : undefined;
}

/** The variable may be meant for another program. If a binding is required, the server refuses. */
function keyFileFrom(env: Environment): string | undefined {
  const found = variable(env, "DPOP_KEY");
  if (!found) return undefined;

  try {
    new Prover(found.value);
    return found.value;
  } catch {
    process.emitWarning(`${found.name} is ignored, because it names no readable file with a P-256 private key`);
    return undefined;
  }
}

function flag(env: Environment, name: string): boolean {
  const found = variable(env, name);
  if (!found || /^(0|f|false)$/i.test(found.value)) return false;
  if (/^(1|t|true)$/i.test(found.value)) return true;
  throw new ConfigurationError(`${found.name} must be true or false`);
}

function milliseconds(seconds: number, name: string): number {
  if (asCount(seconds) === undefined) throw new ConfigurationError(`${name} must be a finite number, and not negative`);
  return seconds * 1000;
}

function timeoutFrom(env: Environment): number | undefined {
  const found = variable(env, "CLIENT_TIMEOUT");
  if (!found) return undefined;
  const [, number, unit = "s"] = /^(\d+(?:\.\d+)?)(ms|s|m|h)?$/.exec(found.value) ?? [];
  const seconds = { ms: 0.001, s: 1, m: 60, h: 3600 }[unit];
  if (!number || !seconds) throw new ConfigurationError(`${found.name} must be a duration such as 90, 90s or 5m`);
  return Number(number) * seconds;
}

function addresses(texts: readonly string[]): string[] {
  const given = Array.from(texts, (text) => text.trim()).filter(Boolean);
  if (given.length === 0) throw new ConfigurationError("there must be at least one address");
  return given.map((text) => {
    const url = URL.canParse(text) ? new URL(text) : undefined;
    if (!url || !/^https?:$/.test(url.protocol) || url.username || url.password || url.search || url.hash) {
      throw new ConfigurationError(
        "an address is a URL such as https://keyward.example.com:8200, without user or query",
      );
    }
    if (url.protocol === "http:" && !/^(localhost|127(\.\d+){3}|\[::1\])$/.test(url.hostname)) {
      throw new ConfigurationError(`${url.origin} would send secrets unencrypted to another machine; use https://`);
    }
    return url.origin + url.pathname.replace(/\/+$/, "");
  });
}

function tlsOptions(
  options: ClientOptions,
  env: Environment,
  ca: string | undefined,
  withSystem: boolean,
): tls.ConnectionOptions {
  const certFile = options.clientCertFile ?? variable(env, "CLIENT_CERT")?.value;
  const keyFile = options.clientKeyFile ?? variable(env, "CLIENT_KEY")?.value;
  if (!certFile !== !keyFile) throw new ConfigurationError("a client certificate and its key must be set together");
  const cert = certFile && readText(certFile, "the client certificate");
  const key = keyFile && readText(keyFile, "the client key");
  let secureContext;
  try {
    // Node ignores authorities that it cannot parse.
    if (ca !== undefined) new X509Certificate(ca);
    // Parsing the system's authorities takes longer than Node's own start.
    const trusted = [...(ca === undefined ? [] : [ca]), ...(withSystem ? systemAuthorities() : [])];
    secureContext = tls.createSecureContext({ ca: trusted, cert, key, minVersion: "TLSv1.2" });
  } catch (error) {
    throw new ConfigurationError(
      `the authorities, the client certificate or its key are not valid: ${systemCode(error)}`,
    );
  }
  // Stated, so that NODE_TLS_REJECT_UNAUTHORIZED has no effect.
  const result: tls.ConnectionOptions = { secureContext, rejectUnauthorized: true };
  const name = options.tlsServerName ?? variable(env, "TLS_SERVER_NAME")?.value;
  if (name) {
    result.checkServerIdentity = (_, certificate) => tls.checkServerIdentity(name, certificate);
    if (!isIP(name)) result.servername = name;
  }
  return result;
}

function authorities(options: ClientOptions, env: Environment): string | undefined {
  if (options.caFile !== undefined) return readText(options.caFile, "the authorities");
  if (options.caPem !== undefined) return options.caPem;
  const found = variable(env, "CACERT", "CACERT_BYTES");
  if (found) return found.name.endsWith("_CACERT") ? readText(found.value, "the authorities") : found.value;
  const folder = variable(env, "CAPATH");
  return folder && readFolder(folder);
}

/** Node's own authorities and the system's. */
function systemAuthorities(): string[] {
  return [...new Set([...tls.getCACertificates("default"), ...tls.getCACertificates("system")])];
}
