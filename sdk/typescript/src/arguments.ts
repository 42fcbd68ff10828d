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
