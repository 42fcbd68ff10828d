/** A source of time, in milliseconds. */
export interface Clock {
  /** Like `performance.now()`. */
  monotonic(): number;
  /** Like `Date.now()`. */
  wall(): number;
}

/** Both readings of a clock. */
export interface Instant {
  readonly monotonic: number;
  readonly wall: number;
}

/** The larger difference, so that neither a suspended machine nor a clock that jumps back extends a bound. */
export function elapsed(since: Instant, now: Instant): number {
  return Math.max(now.monotonic - since.monotonic, now.wall - since.wall);
}

/** The instant some milliseconds later. */
export function after(start: Instant, milliseconds: number): Instant {
  return { monotonic: start.monotonic + milliseconds, wall: start.wall + milliseconds };
}

/** Whether either reading has reached the deadline. A missing deadline is never reached. */
export function reached(deadline: Instant | undefined, now: Instant): boolean {
  return deadline !== undefined && elapsed(deadline, now) >= 0;
}

/** The clock and the randomness of one client. */
export class Timing {
  readonly #clock: Clock;
  readonly random: () => number;

  constructor(
    clock: Clock = { monotonic: () => performance.now(), wall: () => Date.now() },
    random: () => number = Math.random,
  ) {
    this.#clock = clock;
    this.random = random;
  }

  now(): Instant {
    return { monotonic: this.#clock.monotonic(), wall: this.#clock.wall() };
  }

  /** Takes off up to a quarter, so that many clients do not act at once. */
  jitter(milliseconds: number): number {
    return milliseconds * (1 - this.random() / 4);
  }

  /** The wait after this many failures in a row: it doubles from `first` to `last`. */
  backoff(failures: number, first: number, last: number): number {
    return this.jitter(Math.min(first * 2 ** (failures - 1), last));
  }

  /** The time to renew something that lives for `ttl` from `start`. */
  renewal(start: Instant, ttl: number): Instant {
    return after(start, this.jitter((ttl * 2) / 3));
  }

  /** The time of the next attempt of background work. */
  retry(failures: number, atLeast = 0): Instant {
    return after(this.now(), Math.max(this.backoff(failures, 500, 15_000), atLeast));
  }
}
