// Types do not bind callers in JavaScript, and an ignored `cas`, bound or probe would go unnoticed.
import { ConfigurationError } from "./errors.js";
import { isObject } from "./json.js";

/** Refuses anything but an object with some of these names. */
export function checkOptions<T extends object>(options: T, names: readonly (keyof T & string)[]): void {
  if (!isObject(options)) throw new ConfigurationError("the options must be an object");
  const unknown = Object.keys(options).find((name) => !names.some((known) => known === name));
  if (unknown !== undefined) {
    throw new ConfigurationError(`there is no option \`${unknown}\`; the options are ${names.join(", ")}`);
  }
}

export function checkFunction(value: unknown, what: string): void {
  if (typeof value !== "function") throw new ConfigurationError(`${what} must be a function`);
}

/** Returns the items of the option `force`, or nothing if it accepts no harm. */
export function acceptedHarm(force: unknown = []): string[] | undefined {
  const isName = (item: unknown): item is string => typeof item === "string" && /^[a-z0-9-]+$/.test(item);
  if (!Array.isArray(force) || !force.every(isName)) {
    throw new ConfigurationError("`force` must be an array of kinds of harm and of the ids of findings");
  }
  return force.length > 0 ? [...force] : undefined;
}
