import type { Instant } from "./time.js";

/** A token and what the client knows about it. */
export class Token {
  readonly #text: string;
  /** It comes from the settings, not from a login. */
  readonly isGiven: boolean;
  /** The TTL of the latest login, lookup or renewal. */
  ttl = 0;
  /** None if it does not expire, or that is not known. */
  expires: Instant | undefined;
  rejected = false;

  constructor(text: string, isGiven: boolean) {
    this.#text = text;
    this.isGiven = isGiven;
  }

  reveal(): string {
    return this.#text;
  }
}
