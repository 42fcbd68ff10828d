import type { KeywardError } from "./errors.js";
import { retryAfter } from "./failure.js";
import type { Timing } from "./time.js";

/** The waits between the rounds of one call, in real time. */
export class Retries {
  readonly #start = performance.now();
  readonly #limit: number;
  readonly #timing: Timing;
  #rounds = 0;

  constructor(limit: number, timing: Timing) {
    this.#limit = limit;
    this.#timing = timing;
  }

  /** The time left, which is negative afterwards. */
  left(limit = this.#limit): number {
    return Math.min(limit, this.#limit) - (performance.now() - this.#start);
  }

  /** The wait after a round that ended with `error`; none if the call is over. `limit` can shorten its time. */
  next(error: KeywardError, limit?: number): number | undefined {
    const left = this.left(limit);
    const demanded = retryAfter.get(error) ?? 0;
    if (demanded >= left) return undefined;
    const backoff = this.#timing.backoff(++this.#rounds, 100, 5000);
    // Clients that got the same `Retry-After` must not all return at the same moment.
    return Math.min(left, Math.max(backoff, demanded * (1 + this.#timing.random() / 4)));
  }
}
