import { KeywardError } from "./errors.js";
import type { Secret } from "./secret.js";

/** Gets each new value of a secret, or the error when the value is lost. A returned promise delays the next call. */
export type WatchCallback = (update: Secret | KeywardError) => unknown;

const QUEUE_MAX = 100;

/** Delivers the updates of one entry to one callback, in order and without repetitions. */
export class Watcher {
  readonly #callback: (update: Secret | KeywardError) => unknown;
  #queue: (Secret | KeywardError)[] = [];
  #last: Secret | KeywardError | undefined;
  #isRunning = false;

  constructor(callback: WatchCallback) {
    this.#callback = callback;
  }

  push(update: Secret | KeywardError): void {
    if (isSame(update, this.#queue.at(-1) ?? this.#last)) return;
    if (this.#queue.push(update) > QUEUE_MAX) this.#queue.shift();
    if (!this.#isRunning) void this.#run();
  }

  /** Drops the updates that have not been delivered. */
  clear(): void {
    this.#queue = [];
  }

  async #run(): Promise<void> {
    this.#isRunning = true;
    // The callback may call the client, so it must not run in the middle of a change of the cache.
    await Promise.resolve();
    for (let update; (update = this.#queue.shift());) {
      this.#last = update;
      try {
        await this.#callback(update);
      } catch {
        // The application's error could quote the value, so it is not logged.
      }
    }
    this.#isRunning = false;
  }
}

function isSame(update: Secret | KeywardError, last: Secret | KeywardError | undefined): boolean {
  if (!last) return false;
  if (update instanceof KeywardError) return last instanceof KeywardError;
  return !(last instanceof KeywardError) && update.isPartOf(last) && last.isPartOf(update);
}
