/** The cause of an error. Only `unavailable` is transient. */
export type ErrorKind =
  "configuration" | "unavailable" | "unauthenticated" | "denied" | "not_found" | "conflict" | "invalid";

/** One harm for which the server has refused a change. It holds no value. */
export interface Finding {
  /** `drops`, `erases`, `in-use`, `exposes` or `breaks`. In `force`, it accepts all findings of this kind. */
  readonly kind: string;
  /** What would be lost. */
  readonly text: string;
  /** The safe way. */
  readonly remedy: string | undefined;
  /** The secret's path with its mount. */
  readonly secret: string | undefined;
  /** The variable, if the caller may know its name. */
  readonly variable: string | undefined;
  /** In `force`, it accepts just this finding. */
  readonly id: string;
}

/** The details that the server gave with an error. */
export interface ErrorDetails {
  status?: number | undefined;
  code?: string | undefined;
  hint?: string | undefined;
  requestId?: string | undefined;
  decisionId?: string | undefined;
  findings?: readonly Finding[] | undefined;
  outcomeUnknown?: boolean | undefined;
}

/** The base of all errors of this library. None has a `cause`, because Node's errors can quote a response. */
export abstract class KeywardError extends Error {
  abstract readonly kind: ErrorKind;
  /** The HTTP status. */
  readonly status: number | undefined;
  /** The server's stable name for the error, such as `ACCESS_DENIED`. */
  readonly code: string | undefined;
  /** The server's advice after a denial. */
  readonly hint: string | undefined;
  /** The id of the audit record. */
  readonly requestId: string | undefined;
  /** The id that `keyward authz explain` takes. */
  readonly decisionId: string | undefined;
  /** The harm for which the server has refused a change. */
  readonly findings: readonly Finding[];
  /** The request may have taken effect although the call failed. */
  readonly outcomeUnknown: boolean;

  constructor(message: string, details: ErrorDetails = {}) {
    super(message);
    this.status = details.status;
    this.code = details.code;
    this.hint = details.hint;
    this.requestId = details.requestId;
    this.decisionId = details.decisionId;
    this.findings = details.findings ?? [];
    this.outcomeUnknown = details.outcomeUnknown ?? false;
  }
}

/** A setting, argument or reference is invalid, or the client is closed. */
export class ConfigurationError extends KeywardError {
  override readonly name = "ConfigurationError";
  readonly kind = "configuration";
}

/** No server gave a usable response in time. */
export class UnavailableError extends KeywardError {
  override readonly name = "UnavailableError";
  readonly kind = "unavailable";
}

/** The login, token or grant was rejected. */
export class UnauthenticatedError extends KeywardError {
  override readonly name = "UnauthenticatedError";
  readonly kind = "unauthenticated";
}

/** A policy or rule does not permit the request. */
export class DeniedError extends KeywardError {
  override readonly name = "DeniedError";
  readonly kind = "denied";
}

/** The secret, version or key does not exist, or is deleted or disabled. */
export class NotFoundError extends KeywardError {
  override readonly name = "NotFoundError";
  readonly kind = "not_found";
}

/** The server's state is not the expected one, or the change would do harm. */
export class ConflictError extends KeywardError {
  override readonly name = "ConflictError";
  readonly kind = "conflict";
}

/** The server refused the request for another reason. */
export class InvalidError extends KeywardError {
  override readonly name = "InvalidError";
  readonly kind = "invalid";
}

/** @internal Converts whatever was thrown, without its text, which could quote a value. */
export function asKeywardError(error: unknown): KeywardError {
  return error instanceof KeywardError ? error : new UnavailableError("the request failed unexpectedly");
}

/** @internal The code of one of Node's errors, such as `ECONNREFUSED`. */
export function systemCode(error: unknown): string {
  // Under Jest, Node's errors are not instances of this realm's `Error`.
  const code = typeof error === "object" && error !== null && "code" in error ? error.code : undefined;
  return typeof code === "string" && /^\w{1,64}$/.test(code) ? code : "unknown cause";
}
