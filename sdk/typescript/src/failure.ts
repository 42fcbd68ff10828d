import {
  ConflictError,
  DeniedError,
  InvalidError,
  type KeywardError,
  NotFoundError,
  UnauthenticatedError,
  UnavailableError,
} from "./errors.js";
import { asString, isObject, parseObject } from "./json.js";
import type { HttpResponse, NoResponse } from "./transport.js";

/** The facts about a failed attempt that decide whether it is repeated. */
export interface Failure {
  readonly error: KeywardError;
  /** It certainly had no effect. */
  readonly harmless: boolean;
  /** No handler has seen it, so even a request that must not run twice can be repeated. */
  readonly unseen?: boolean;
  /** The server says that a change must not be repeated. */
  readonly final?: boolean;
  readonly tokenRejected?: boolean;
  readonly untrusted?: boolean;
}

const TEXT_MAX = 1000;
const RETRY_AFTER_MAX = 300_000;

/** The codes and causes of a 5xx that certainly changed nothing. */
const WITHOUT_EFFECT = new Set<string | undefined>([
  "AUDIT_UNAVAILABLE",
  "REPLAY_STORE_FULL",
  "EGRESS_CONNECT_FAILED",
  "EGRESS_TLS_FAILED",
  "NO_LEADER",
  "REPLICA_CUT_OFF",
  "IDEMPOTENCY_LIMIT",
]);

interface Codes {
  readonly code?: string | undefined;
  readonly cause?: string | undefined;
}

/** The starts of the messages of Vault, OpenBao and Keyward 0.22, which send no `Keyward-Code`. */
const WORDS: readonly [status: number, start: string, codes: Codes][] = [
  [400, "check-and-set parameter did not match", { code: "CAS_MISMATCH" }],
  [400, "alias does not point to the expected version", { code: "ALIAS_CAS_MISMATCH" }],
  [403, "invalid token", { code: "INVALID_TOKEN" }],
  [503, "Vault is sealed", { code: "SEALED" }],
  [503, "the audit record could not be written", { code: "AUDIT_UNAVAILABLE" }],
  [503, "an audit sink is down", { code: "AUDIT_UNAVAILABLE" }],
  [503, "there is no leader", { cause: "NO_LEADER" }],
  [503, "this replica is cut off", { cause: "REPLICA_CUT_OFF" }],
  [503, "too many writes with an Idempotency-Key", { cause: "IDEMPOTENCY_LIMIT" }],
  [503, "the store did not confirm", { cause: "STORE_UNCONFIRMED" }],
];

/** The least wait before the next attempt, for errors that have one. `Infinity` means that waiting does not help. */
export const retryAfter = new WeakMap<KeywardError, number>();

export function noResponse(address: string, { cause, sent, untrusted }: NoResponse): Failure {
  const message = untrusted
    ? `the certificate of ${address} is not trusted (${cause}); set KEYWARD_CACERT or KEYWARD_TLS_SERVER_NAME`
    : `no response from ${address}: ${cause}`;
  return { error: new UnavailableError(message), harmless: !sent, unseen: !sent, untrusted };
}

export function unexpected(address: string, { status }: HttpResponse): Failure {
  const error = new UnavailableError(`the response of ${address} (status ${status}) is not the expected JSON`, {
    status,
  });
  return { error, harmless: false };
}

/** Interprets a response with a status from 300. `conceal` removes credentials that the server repeats. */
export function refusal(address: string, response: HttpResponse, conceal: (text: string) => string): Failure {
  const failure = documented(response, conceal) ?? unexpected(address, response);
  const seconds = Number(response.headers["retry-after"]);
  if (seconds > 0) retryAfter.set(failure.error, Math.min(seconds * 1000, RETRY_AFTER_MAX));
  return failure;
}

/** Reads a problem document, or Vault's list of errors. */
function documented(
  { status, headers, text: body }: HttpResponse,
  conceal: (text: string) => string,
): Failure | undefined {
  const document = parseObject(body) ?? {};
  const errors: unknown[] | undefined = Array.isArray(document.errors) ? document.errors : undefined;
  if (!errors && !asString(document.code)) return undefined;
  const name = (value: unknown) => /^[\w-]{1,64}$/.exec(asString(value) ?? "")?.[0];
  const printable = (value: unknown) =>
    conceal(asString(value) ?? "")
      .replace(/[\s\p{Cc}]+/gu, " ")
      .trim()
      .slice(0, TEXT_MAX) || undefined;

  const messages = [document.title, document.detail, ...(errors ?? [])].flatMap((each) => asString(each) || []);
  const text = messages.join(": ");
  const codes: Codes = headers["keyward-code"]
    ? { code: name(headers["keyward-code"]), cause: name(headers["keyward-cause"]) }
    : implied(status, asString(headers["www-authenticate"]) ?? "", messages);
  const code = name(document.code) ?? codes.code;
  const hint = printable(document.hint ?? headers["keyward-hint"]);
  const message = `${printable(text) ?? "the server refused the request"} (${[status, code].join(" ").trim()})`;
  const listed: unknown[] = Array.isArray(document.findings) ? document.findings : [];
  const findings = listed.filter(isObject).map((each) => ({
    kind: name(each.kind) ?? "other",
    text: printable(each.text) ?? "",
    remedy: printable(each.remedy),
    secret: asString(each.secret),
    variable: asString(each.variable),
    id: name(each.id) ?? "",
  }));
  const error = new (errorClass(status, code))(hint ? `${message}; ${hint}` : message, {
    status,
    code,
    hint,
    findings,
    requestId: name(document.request_id),
    decisionId: name(document.decision_id ?? headers["keyward-decision"]),
  });
  const unseen = code === "SEALED" || status === 429;
  const unchanged = WITHOUT_EFFECT.has(code) || WITHOUT_EFFECT.has(codes.cause);
  return {
    error,
    harmless: status < 500 || status === 501 || unseen || unchanged,
    unseen,
    // Vault's paths have no `retryable`.
    final: status >= 500 && (document.retryable === false || codes.cause === "STORE_UNCONFIRMED"),
    tokenRejected: error.kind === "unauthenticated" && /^(INVALID_TOKEN|UNAUTHENTICATED|)$/.test(code ?? ""),
  };
}

/** The code and the cause of a response that has no `Keyward-Code`. */
function implied(status: number, challenge: string, messages: string[]): Codes {
  // Only the challenge of RFC 9449 tells a refused proof from a refused token.
  const code = /use_dpop_nonce|invalid_dpop_proof/.exec(challenge)?.[0].toUpperCase();
  if (code) return { code };
  const errors = messages.flatMap((message) => message.split("\n\t* "));
  return WORDS.find((row) => row[0] === status && errors.some((error) => error.startsWith(row[1])))?.[2] ?? {};
}

/** The error of a change that may have taken effect. */
export function outcomeUnknown(last: KeywardError): UnavailableError {
  const { status, code, hint, requestId, decisionId } = last;
  const details = { status, code, hint, requestId, decisionId, outcomeUnknown: true };
  return new UnavailableError(
    `the request may have taken effect; check before you repeat it: ${last.message}`,
    details,
  );
}

function errorClass(status: number, code: string | undefined) {
  if (status === 408 || status === 429 || (status >= 500 && status !== 501)) return UnavailableError;
  if (status === 401 || code === "INVALID_TOKEN") return UnauthenticatedError;
  if (status === 403) return DeniedError;
  if (status === 404 || status === 410) return NotFoundError;
  if (status === 409 || code?.endsWith("CAS_MISMATCH")) return ConflictError;
  return InvalidError;
}

/** The wait that the server asked for, for background work, which never gives up. */
export function demandedWait(error: KeywardError): number {
  const wait = retryAfter.get(error) ?? 0;
  return wait === Infinity ? 0 : wait;
}
