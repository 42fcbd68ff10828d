/// <reference lib="esnext.disposable" preserve="true" />
import type { LeaseKeeper } from "./lease-keeper.js";
import type { CredentialsProvider } from "./secret.js";
import { type CallOptions, abortable, foreground } from "./wait.js";

export interface LeaseOptions extends CallOptions {
  /** Default: the client's purpose. */
  purpose?: string | undefined;
  /** Default: the role's TTL. */
  ttlSeconds?: number | undefined;
}

/** A database account that the client renews, and replaces before it ends. */
export class Lease implements AsyncDisposable {
  /** The URI of the role. */
  readonly uri: string;
  /** Gives the current account. It can be passed to a pool without `bind`. */
  readonly credentials: CredentialsProvider;
  readonly #keeper: LeaseKeeper;

  /** @internal */
  constructor(keeper: LeaseKeeper) {
    this.uri = keeper.uri;
    this.credentials = (options) => foreground(() => abortable(keeper.credentials(), [options?.signal]));
    this.#keeper = keeper;
  }

  /** Revokes the current account. If that fails, it is left to expire, and `close` can be called again. */
  close(options: CallOptions = {}): Promise<void> {
    return foreground(() => this.#keeper.close(options.signal));
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  toString(): string {
    return `Lease(${this.uri})`;
  }
}
