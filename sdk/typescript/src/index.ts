export { type AliasOptions, type CanaryOutcome, Client, type JsonValue, type PutOptions } from "./client.js";
export {
  ConfigurationError,
  ConflictError,
  DeniedError,
  type ErrorDetails,
  type ErrorKind,
  type Finding,
  InvalidError,
  KeywardError,
  NotFoundError,
  UnauthenticatedError,
  UnavailableError,
} from "./errors.js";
export type { ExecuteOptions, ExecuteRequest, ExecuteResult, HttpTemplate, Slot } from "./execute.js";
export type { Grant, GrantOptions } from "./grant.js";
export type { Lease, LeaseOptions } from "./lease.js";
export type { ClientOptions, Login } from "./options.js";
export { createPgPool } from "./pg.js";
export { type Credentials, type CredentialsProvider, Secret } from "./secret.js";
export type { Clock } from "./time.js";
export type { CallOptions } from "./wait.js";
export type { WatchCallback } from "./watcher.js";
