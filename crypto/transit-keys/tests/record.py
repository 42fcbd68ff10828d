#!/usr/bin/env python3
"""Records vault.json from a new development server: record.py ADDRESS TOKEN > vault.json"""
import base64, json, sys, urllib.request

address, token = sys.argv[1:]


def call(path, body=None):
    data = None if body is None else json.dumps(body).encode()
    request = urllib.request.Request(f"{address}/v1/{path}", data, {"X-Vault-Token": token})
    return json.loads(urllib.request.urlopen(request).read() or "{}").get("data")


def b64(data):
    return base64.b64encode(data).decode()


AEAD = ["aes128-gcm96", "aes256-gcm96", "chacha20-poly1305"]
SIGNING = ["ed25519", "ecdsa-p256", "ecdsa-p384", "ecdsa-p521", "rsa-2048", "rsa-3072", "rsa-4096"]
HASHES = ["sha1"] + [f"sha{family}-{bits}" for family in (2, 3) for bits in (224, 256, 384, 512)]
CONTEXT, INPUT = b64(b"context"), b64(b"thirty-two bytes, like a digest.")
keys = [{"type": kind} for kind in AEAD + SIGNING] + [{"type": "hmac", "key_size": 48}]
keys += [{"type": kind, "derived": True} for kind in ["aes256-gcm96", "ed25519"]]
keys += [{"type": kind, "derived": True, "convergent_encryption": True} for kind in AEAD]

call("sys/mounts/t", {"type": "transit"})
for number, key in enumerate(keys):
    kind, name = key["type"], f"k{number}"
    call(f"t/keys/{name}", {**key, "exportable": True, "allow_plaintext_backup": True})
    if number == 0:  # versions 2 and 3 are archived, version 1 is trimmed
        for _ in range(3):
            call(f"t/keys/{name}/rotate", {})
        settings = {"min_decryption_version": 4, "min_encryption_version": 4, "auto_rotate_period": "48h"}
        call(f"t/keys/{name}/config", settings)
        call(f"t/keys/{name}/trim", {"min_available_version": 2})
    parts = ["hmac-key"]
    hashes = HASHES if kind == "hmac" else ["sha2-256"]
    key["hmacs"] = {h: call(f"t/hmac/{name}/{h}", {"input": INPUT})["hmac"] for h in hashes}
    if kind in AEAD or "rsa" in kind:
        associated = {"associated_data": b64(b"header")} if kind in AEAD else {}
        key["ciphertext"] = call(f"t/encrypt/{name}", {"plaintext": INPUT, "context": CONTEXT, **associated})["ciphertext"]
        parts += ["encryption-key"] if kind in AEAD else []
    if kind in SIGNING:
        cases = [{}, {"marshaling_algorithm": "jws"}]
        if kind in ("ecdsa-p521", "ecdsa-p256"):
            cases += [{"hash_algorithm": "sha1"}, {"hash_algorithm": "sha3-512"}, {"prehashed": True}]
        if kind == "rsa-2048":
            cases += [{"hash_algorithm": h, "signature_algorithm": "pkcs1v15"} for h in HASHES]
            cases += [{"salt_length": "hash", "hash_algorithm": "sha3-384"}, {"salt_length": "7"}]
            cases += [{"hash_algorithm": "none", "prehashed": True, "signature_algorithm": "pkcs1v15"}]
        key["signatures"] = [{**c, **call(f"t/sign/{name}", {"input": INPUT, "context": CONTEXT, **c})} for c in cases]
        key["public_key"] = call(f"t/keys/{name}?context={CONTEXT}")["keys"]["1"]["public_key"]
        parts += ["signing-key", "public-key"] if kind not in ("rsa-3072", "rsa-4096") else []
    key["exports"] = {part: call(f"t/export/{part}/{name}/latest")["keys"].popitem()[1] for part in parts}
    key["backup"] = call(f"t/backup/{name}")["backup"]
for number, key in enumerate(keys):
    if key["type"] in ("aes128-gcm96", "ed25519", "ecdsa-p384", "rsa-2048", "hmac") and "derived" not in key:
        key["wrapping_hash"] = ["SHA1", "SHA224", "SHA256", "SHA384", "SHA512"][number % 5]
        wrapped = call(f"t/byok-export/k7/k{number}/latest?hash={key['wrapping_hash']}")
        key["wrapped"] = wrapped["keys"].popitem()[1]
json.dump(keys, sys.stdout, indent=1)
print()
