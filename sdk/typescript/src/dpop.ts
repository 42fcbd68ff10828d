import { type KeyObject, createECDH, createHash, createPrivateKey, randomUUID, sign } from "node:crypto";

/** A P-256 key that exists only in memory, and makes the proofs of RFC 9449. */
export class Prover {
  readonly #key: KeyObject;
  readonly #header: string;
  /** The server's latest nonce. */
  nonce: string | undefined;

  constructor() {
    // Exporting a key of `generateKeyPairSync` as a JWK can deadlock in some versions of Node.
    const pair = createECDH("prime256v1");
    const point = pair.generateKeys();
    const [x, y] = [point.toString("base64url", 1, 33), point.toString("base64url", 33)];
    const d = Buffer.from(pair.getPrivateKey("hex").padStart(64, "0"), "hex").toString("base64url");
    const jwk = { kty: "EC", crv: "P-256", x, y };
    this.#key = createPrivateKey({ key: { ...jwk, d }, format: "jwk" });
    this.#header = encode({ typ: "dpop+jwt", alg: "ES256", jwk });
  }

  prove(method: string, url: string, token: string): string {
    const ath = createHash("sha256").update(token).digest("base64url");
    // The server compares `iat` with its own time, so an injected clock does not apply.
    const claims = {
      jti: randomUUID(),
      htm: method,
      htu: url,
      iat: Math.floor(Date.now() / 1000),
      ath,
      nonce: this.nonce,
    };
    const signed = `${this.#header}.${encode(claims)}`;
    const signature = sign("sha256", Buffer.from(signed), { key: this.#key, dsaEncoding: "ieee-p1363" });
    return `${signed}.${signature.toString("base64url")}`;
  }
}

function encode(value: object): string {
  return Buffer.from(JSON.stringify(value)).toString("base64url");
}
