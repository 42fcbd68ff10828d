const EVENT_LENGTH_MAX = 65_536;

/** One block of a stream. It can have an id and no data. */
export interface ServerEvent {
  id?: string;
  name?: string;
  data?: string;
}

/** Parses server-sent events from pieces of text of any size. */
export class EventParser {
  #line = "";
  #event: ServerEvent = {};
  #endedWithReturn = false;

  /** Returns the blocks that this text completes. Throws a `RangeError` at one that is too long. */
  *push(text: string): Generator<ServerEvent> {
    if (text === "") return;
    const [first = "", ...others] = text
      .slice(this.#endedWithReturn && text.startsWith("\n") ? 1 : 0)
      .split(/\r\n|\r|\n/);
    this.#endedWithReturn = text.endsWith("\r");
    this.#append(first);
    for (const next of others) {
      if (this.#line === "") {
        const event = this.#event;
        this.#event = {};
        if (Object.keys(event).length > 0) yield event;
      } else {
        this.#takeField();
      }
      this.#line = "";
      this.#append(next);
    }
  }

  #append(text: string): void {
    this.#line += text;
    if (this.#line.length + (this.#event.data?.length ?? 0) > EVENT_LENGTH_MAX)
      throw new RangeError("an event is too long");
  }

  #takeField(): void {
    const [, name, value = ""] = /^([^:]*):? ?(.*)$/s.exec(this.#line) ?? [];
    const event = this.#event;
    if (name === "id") event.id = value;
    else if (name === "event") event.name = value;
    else if (name === "data") event.data = event.data === undefined ? value : `${event.data}\n${value}`;
  }
}
