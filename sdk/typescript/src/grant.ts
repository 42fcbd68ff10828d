import { type Api, type Reply, noContent } from "./api.js";
import { type JsonObject, asCount, asObject, asString } from "./json.js";
import { Secret } from "./secret.js";
import { type CallOptions, foreground } from "./wait.js";

/** The terms of a grant. The server's rules can lower the bounds. */
export interface GrantOptions extends CallOptions {
  /** `use` is for `execute`. Default: `read`. */
  action?: "read" | "use" | undefined;
  /** Default: the client's purpose. */
  purpose?: string | undefined;
  /** Default: the server's, usually 300. */
  ttlSeconds?: number | undefined;
  /** `null` means any number. Default: the server's, usually 1. */
  maxUses?: number | null | undefined;
  /** For `use`: the only destination. */
  destination?: { connector: string; host: string; port: number } | undefined;
}

/** A short-lived right to one secret, which works only with the key of the client that requested it. */
export class Grant {
  readonly id: string;
  readonly uri: string;
  readonly expiresAt: Date;
  /** None if the number is not limited. */
  readonly maxUses: number | undefined;
  /** The thumbprint of the key that it is bound to. */
  readonly thumbprint: string | undefined;
  readonly #api: Api;
  readonly #handle: string;

  private constructor(id: string, uri: string, handle: string, fields: JsonObject, api: Api) {
    const { expires_at, max_uses, cnf } = fields;
    this.id = id;
    this.uri = uri;
    this.expiresAt = new Date(asString(expires_at) ?? NaN);
    this.maxUses = asCount(max_uses);
    this.thumbprint = asString(asObject(cnf).jkt);
    this.#api = api;
    this.#handle = handle;
  }

  /** @internal */
  static issue(api: Api, uri: string, options: GrantOptions): Promise<Grant> {
    const { action, purpose, ttlSeconds, maxUses, destination, signal } = options;
    const decode = ({ json }: Reply) => {
      const [id = "", handle = ""] = [asString(json.grant_id), asString(json.handle)];
      return /^\w+$/.test(id) && /^[!-~]+$/.test(handle) ? new Grant(id, uri, handle, json, api) : undefined;
    };
    const body = { uri, action, purpose, ttl_seconds: ttlSeconds, max_uses: maxUses, destination };
    return api.issue({ path: "grants", body, prove: true, signal, decode });
  }

  /** Reads the secret, which takes one use. The value is not cached. */
  read(options: CallOptions = {}): Promise<Secret> {
    return foreground(() =>
      this.#api.call({
        path: "secrets/read",
        body: { uri: this.uri },
        headers: { "keyward-grant": this.#handle },
        conceal: [this.#handle],
        repeat: "unseen",
        prove: true,
        signal: options.signal,
        decode: (reply) => Secret.decode(this.uri, reply),
      }),
    );
  }

  /** Ends the grant. It is no error if it has already ended. */
  async revoke(options: CallOptions = {}): Promise<void> {
    const path = `grants/${this.id}`;
    await foreground(() =>
      this.#api.call({ method: "DELETE", path, prove: true, signal: options.signal, decode: noContent }),
    );
  }

  toString(): string {
    return `Grant(${this.id}, ${this.uri})`;
  }

  /** @internal */
  handle(): string {
    return this.#handle;
  }
}
