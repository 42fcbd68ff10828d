import type { Api, Reply } from "./api.js";
import { DeniedError, InvalidError, NotFoundError } from "./errors.js";
import { asObject, isObject } from "./json.js";
import { checkedPath } from "./reference.js";

/** The mounts that are known to be of KV version 2. */
export class Mounts {
  readonly #api: Api;
  readonly #confirmed = new Set<string>();

  constructor(api: Api) {
    this.#api = api;
  }

  /** Refuses a mount of another kind: version 1 would take `data/` and `aliases/` as part of a secret's name. */
  async check(mount: string, signal: AbortSignal | undefined): Promise<void> {
    if (this.#confirmed.has(mount)) return;
    const path = checkedPath(`sys/internal/ui/mounts/${mount}`);
    let isVersioned;
    try {
      isVersioned = await this.#api.call({ method: "GET", path, signal, decode });
    } catch (error) {
      // The request itself gets the more exact error.
      if (error instanceof DeniedError || error instanceof NotFoundError) return;
      throw error;
    }
    if (!isVersioned) throw new InvalidError(`\`${mount}\` is not a KV version 2 mount`);
    this.#confirmed.add(mount);
  }
}

function decode({ json }: Reply): boolean | undefined {
  return isObject(json.data) ? asObject(json.data.options).version === "2" : undefined;
}
