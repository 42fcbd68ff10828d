import type { Api, Reply } from "./api.js";
import { ConfigurationError } from "./errors.js";
import { Grant } from "./grant.js";
import { asCount, asObject, asString, members } from "./json.js";
import { parseReference } from "./reference.js";
import type { CallOptions } from "./wait.js";

/** A secret of a call. `uri` is a reference. */
export interface Slot {
  uri: string;
  required?: boolean;
  sign?: Readonly<Record<string, unknown>>;
}

/** The `request` of the HTTP connector. A template names a slot as `{{slot:NAME}}`. */
export interface HttpTemplate {
  method: string;
  url: string;
  headers?: readonly ({ name: string; value: string } | { name: string; template: string })[];
  body?: { value: string } | { template: string } | { base64: string };
}

/** The body of `POST /v1/execute`, with the server's names. A slot can be just a reference. */
export type ExecuteRequest = (
  | { connector: "http"; request: HttpTemplate }
  | { connector: "sql" | "ldap" | "ssh"; request: Readonly<Record<string, unknown>> }
) & {
  slots: Readonly<Record<string, string | Slot>>;
  /** Default without grants: the client's purpose. */
  purpose?: string;
  /** The server's deadline for the call. The client waits this much longer than its own timeout. */
  timeout_ms?: number;
  response?: {
    mode?: "redacted" | "json_allow" | "status_only";
    json_allow?: readonly string[];
    headers?: readonly string[];
    max_bytes?: number;
  };
  capture?: { pointer: string; to: string };
};

export interface ExecuteOptions extends CallOptions {
  /** Grants for `use`, by the name of their slot. */
  grants?: Readonly<Record<string, Grant>> | undefined;
}

/** The destination's answer, in which the server has redacted the secrets. */
export interface ExecuteResult {
  executionId: string;
  /** The HTTP status; none for other connectors. */
  status: number | undefined;
  headers: Record<string, string[]>;
  /** Parsed JSON, or a string, as `bodyEncoding` says. */
  body: unknown;
  /** The body as text. For JSON, it has all digits of long numbers. */
  text: string;
  /** `json`, `text`, `base64` or `suppressed`. */
  bodyEncoding: string | undefined;
  truncated: boolean;
  /** The version that `capture` wrote. */
  capturedVersion: number | undefined;
  /** All fields of the server's answer. */
  answer: Record<string, unknown>;
}

export function execute(
  api: Api,
  request: ExecuteRequest,
  { grants = {}, signal }: ExecuteOptions,
  defaultPurpose: string | undefined,
): Promise<ExecuteResult> {
  const slots = Object.entries(asObject(request.slots) as ExecuteRequest["slots"]).map(([name, given]) => {
    const slot = typeof given === "string" ? { uri: given } : given;
    return [name, { ...slot, uri: parseReference(slot.uri).uri }] as const;
  });
  const handles = Object.entries(grants).map(([name, grant]) => {
    if (!(grant instanceof Grant)) throw new ConfigurationError("`grants` takes the results of `grant`");
    return [name, grant.handle()] as const;
  });
  // Its answer has no status, and would look like a lost response.
  if ("dry_run" in request && request.dry_run) throw new ConfigurationError("for a dry run, use `keyward egress test`");
  const hasGrants = handles.length > 0;
  const body = {
    ...request,
    // A grant has its own purpose.
    purpose: request.purpose ?? (hasGrants ? undefined : defaultPurpose),
    slots: Object.fromEntries(slots),
    capture: request.capture && { ...request.capture, to: parseReference(request.capture.to).uri },
    grants: hasGrants ? Object.fromEntries(handles) : undefined,
  };
  const conceal = handles.map(([, handle]) => handle);
  const extraTime = asCount(request.timeout_ms);
  return api.call({
    path: "execute",
    body,
    conceal,
    repeat: "unseen",
    prove: hasGrants,
    isSlow: true,
    extraTime,
    signal,
    decode,
  });
}

function decode({ json, text }: Reply): ExecuteResult | undefined {
  const executionId = asString(json.execution_id);
  if (executionId === undefined) return undefined;
  const bodyEncoding = asString(json.body_encoding);
  return {
    executionId,
    status: asCount(json.status),
    headers: asObject(json.headers) as Record<string, string[]>,
    body: json.body,
    text: (bodyEncoding === "json" ? members(text).get("body") : asString(json.body)) ?? "",
    bodyEncoding,
    truncated: json.truncated === true,
    capturedVersion: asCount(asObject(json.captured).version),
    answer: json,
  };
}
