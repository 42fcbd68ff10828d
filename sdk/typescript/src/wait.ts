// Every timer and socket of the library is unreferenced. Only `foreground` keeps the process alive.

/** The options of every call. */
export interface CallOptions {
  /** Rejects the call with the signal's reason. A write that was already sent may still take effect. */
  signal?: AbortSignal | undefined;
}

export type Signals = readonly (AbortSignal | undefined)[];

const TIMER_MAX = 2 ** 31 - 1;

/** Node warns about more than ten listeners on a signal, so each signal gets one, which calls these. */
const listeners = new WeakMap<AbortSignal, Set<(reason: unknown) => void>>();

function listenersOf(signal: AbortSignal): Set<(reason: unknown) => void> {
  const known = listeners.get(signal);
  if (known) return known;
  const created = new Set<(reason: unknown) => void>();
  listeners.set(signal, created);
  signal.addEventListener("abort", () => {
    for (const listener of created) listener(signal.reason);
  });
  return created;
}

/** Calls `listener` when a signal aborts, until the returned function is called. Throws if one has aborted. */
export function onAbort(signals: Signals, listener: (reason: unknown) => void): () => void {
  for (const signal of signals) signal?.throwIfAborted();
  const sets = signals.flatMap((signal) => (signal ? [listenersOf(signal)] : []));
  for (const set of sets) set.add(listener);
  return () => {
    for (const set of sets) set.delete(listener);
  };
}

/** Stops waiting when a signal aborts. The work itself continues. */
export async function abortable<T>(work: Promise<T>, signals: Signals): Promise<T> {
  let forget = ignore;
  try {
    return await new Promise<T>((resolve, reject) => {
      work.then(resolve, reject);
      forget = onAbort(signals, reject);
    });
  } finally {
    forget();
  }
}

/** A timer in real time that does not keep the process alive. */
export function timer(milliseconds: number, callback: () => void): NodeJS.Timeout {
  return setTimeout(callback, Math.min(milliseconds, TIMER_MAX)).unref();
}

/** Waits until `work` has settled or the time is over. */
export function within(milliseconds: number, work: Promise<unknown>): Promise<void> {
  return new Promise((resolve) => {
    const timeout = timer(milliseconds, resolve);
    const settled = () => {
      clearTimeout(timeout);
      resolve();
    };
    work.then(settled, settled);
  });
}

export function sleep(milliseconds: number, signals: Signals): Promise<void> {
  return abortable(new Promise<void>((resolve) => timer(milliseconds, resolve)), signals);
}

/** Keeps the process alive while the application waits for `work`. */
export async function foreground<T>(work: () => Promise<T>): Promise<T> {
  const alive = setInterval(ignore, TIMER_MAX);
  try {
    return await work();
  } finally {
    clearInterval(alive);
  }
}

export function ignore(): void {
  // For results that have been handled elsewhere.
}
