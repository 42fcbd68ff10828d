import { randomBytes } from "node:crypto";

import { CLIENT_NAME, noContent } from "./api.js";
import type { Held } from "./cache.js";
import type { Session } from "./session.js";
import { type Instant, type Timing, after, reached } from "./time.js";

const CHANGE_DELAY = 1000;
const INTERVAL = 60_000;

/** Tells the server which versions the client holds, and how its refreshes go. */
export class Reporter {
  /** Since the last accepted report. */
  readonly counts = { staleServes: 0, refreshFailures: 0 };
  readonly #instance = randomBytes(16).toString("hex");
  readonly #session: Session;
  readonly #timing: Timing;
  readonly #holds: () => Held[];
  #sequence = 0;
  #reported = "[]";
  #compareAt: Instant | undefined;
  /** None until the client has used its cache. */
  #reportAt: Instant | undefined;
  #sending: Promise<void> | undefined;

  constructor(session: Session, timing: Timing, holds: () => Held[]) {
    this.#session = session;
    this.#timing = timing;
    this.#holds = holds;
  }

  changed(): void {
    this.#compareAt ??= after(this.#timing.now(), CHANGE_DELAY);
    this.#reportAt ??= after(this.#timing.now(), INTERVAL);
  }

  tick(now: Instant): void {
    const isDue = reached(this.#reportAt, now);
    if (this.#sending || !this.#session.usable || !(isDue || reached(this.#compareAt, now))) return;
    this.#compareAt = undefined;
    if (!isDue && JSON.stringify(this.#holds()) === this.#reported) return;
    this.#reportAt = after(now, INTERVAL);
    this.#sending = this.#send().finally(() => (this.#sending = undefined));
  }

  async close(signal: AbortSignal): Promise<void> {
    await this.#sending;
    if (this.#reportAt) await this.#send(signal);
  }

  async #send(signal?: AbortSignal): Promise<void> {
    const token = this.#session.usable;
    if (!token) return;
    const { staleServes, refreshFailures } = this.counts;
    const holds = this.#holds();
    this.#reported = JSON.stringify(holds);
    const body = {
      instance: this.#instance,
      sequence: ++this.#sequence,
      client: CLIENT_NAME,
      holds,
      stale_serves: staleServes,
      refresh_failures: refreshFailures,
    };
    // If `close` stopped a pending report, the last one would repeat its counts.
    const request = { path: "sdk/report", body, signal, closing: true, decode: noContent };
    if (await this.#session.api.notify(request, token).catch(() => false)) {
      this.counts.staleServes -= staleServes;
      this.counts.refreshFailures -= refreshFailures;
    }
  }
}
