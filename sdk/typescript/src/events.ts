import { asKeywardError } from "./errors.js";
import { demandedWait } from "./failure.js";
import { asCount, asString, parseObject } from "./json.js";
import type { Session } from "./session.js";
import { EventParser, type ServerEvent } from "./sse.js";
import { type Instant, type Timing, after, elapsed, reached } from "./time.js";
import type { Token } from "./token.js";
import { ignore, onAbort, timer, within } from "./wait.js";

const FIRST_LINE_WAIT = 1000;
const SILENCE_MAX = 45_000;
const REFUSED_WAIT = 60_000;
/** A stream that ends sooner counts as a failure, so that a server which closes each one is not flooded. */
const HEALTHY_AFTER = 5000;

export interface ChangeEvent {
  type: string;
  uri?: string | undefined;
  version?: number | undefined;
  alias?: string | undefined;
  leaseId?: string | undefined;
  revalidate?: boolean;
}

/** Keeps the event stream open from the first read on. */
export class EventStream {
  readonly #session: Session;
  readonly #timing: Timing;
  readonly #lifetime: AbortSignal;
  readonly #handle: (event: ChangeEvent) => void;
  #started: Promise<void> | undefined;
  #endFirstWait = ignore;
  #lastId: string | undefined;
  #failures = 0;
  #connection: AbortController | undefined;
  /** The stream is opened again at this time, or when token or address differ. None while it is being opened. */
  #reopen: { at: Instant; token: Token | undefined; address: string | undefined } | undefined;

  constructor(session: Session, timing: Timing, lifetime: AbortSignal, handle: (event: ChangeEvent) => void) {
    this.#session = session;
    this.#timing = timing;
    this.#lifetime = lifetime;
    this.#handle = handle;
  }

  /** Opens the stream. Resolves at its first line or failure, and after a second at the latest. */
  listen(): Promise<void> {
    if (!this.#started) {
      this.#started = within(FIRST_LINE_WAIT, new Promise<void>((resolve) => (this.#endFirstWait = resolve)));
      void this.#open();
    }
    return this.#started;
  }

  tick(now: Instant): void {
    const reopen = this.#reopen;
    if (!reopen || this.#lifetime.aborted) return;
    const { current, api } = this.#session;
    if (reached(reopen.at, now) || reopen.token !== current || reopen.address !== api.answering) void this.#open();
  }

  async #open(): Promise<void> {
    this.#connection?.abort();
    const connection = (this.#connection = new AbortController());
    this.#reopen = undefined;
    let wait = 0;
    try {
      await this.#read(connection.signal);
    } catch (thrown) {
      const error = asKeywardError(thrown);
      wait = error.kind === "unavailable" ? demandedWait(error) : REFUSED_WAIT;
    }
    this.#endFirstWait();
    if (connection.signal.aborted) return;
    wait = Math.max(wait, this.#timing.backoff(++this.#failures, 100, 15_000));
    this.#reopen = {
      at: after(this.#timing.now(), wait),
      token: this.#session.current,
      address: this.#session.api.answering,
    };
    // The first waits are shorter than the client's ticks.
    timer(wait + 1, () => {
      this.tick(this.#timing.now());
    });
  }

  async #read(signal: AbortSignal): Promise<void> {
    const { api } = this.#session;
    let token: Token | undefined;
    let hasStarted = this.#lastId !== undefined;
    const stream = await api.call({
      method: "GET",
      path: "events",
      headers: { accept: "text/event-stream", ...(this.#lastId && { "last-event-id": this.#lastId }) },
      oneRound: true,
      onSend: (sent) => (token = sent ?? undefined),
      decode: (reply) => reply.stream,
    });
    const opened = this.#timing.now();
    const reopen = (this.#reopen = { at: after(opened, SILENCE_MAX), token, address: api.answering });
    const parser = new EventParser();
    let forget = ignore;
    try {
      forget = onAbort([signal, this.#lifetime], () => stream.destroy());
      for await (const text of stream.setEncoding("utf8") as AsyncIterable<string>) {
        reopen.at = after(this.#timing.now(), SILENCE_MAX);
        // Changes from before the start of a new stream are unknown.
        if (!hasStarted) this.#handle({ type: "resync" });
        hasStarted = true;
        for (const event of parser.push(text)) this.#dispatch(event, token);
        this.#endFirstWait();
      }
    } catch (error) {
      // A resumed stream would begin with the same overlong event.
      if (error instanceof RangeError) this.#lastId = undefined;
    } finally {
      forget();
      stream.destroy();
      if (elapsed(opened, this.#timing.now()) >= HEALTHY_AFTER) this.#failures = 0;
    }
  }

  #dispatch({ id, name, data }: ServerEvent, token: Token | undefined): void {
    if (id !== undefined) this.#lastId = /^[!-~]{1,256}$/.test(id) ? id : undefined;
    if (data === undefined) return;
    // An event that cannot be read may have been a change.
    const fields = parseObject(data) ?? { type: "resync" };
    const type = asString(fields.type) ?? name ?? "";
    if (type === "token_revoked" && token) this.#session.reject(token);
    this.#handle({
      type,
      uri: asString(fields.uri),
      version: asCount(fields.version),
      alias: asString(fields.alias),
      leaseId: asString(fields.lease_id),
      revalidate: fields.revalidate === true,
    });
  }
}
