"""Just enough of an ACME client and a name server to get one certificate."""

import base64
import hmac
import json
import socket
import tempfile
import threading
import urllib.request
from typing import Any

from acme_messages import answer, digest, encode, jws, openssl
from servers import wait_for


def obtain(base: str, binding: Any, resolver: socket.socket) -> str:
    """Registers with a binding key, completes one order, and leaves another pending. Returns the account's id."""
    with tempfile.NamedTemporaryFile() as key:
        openssl(f"genrsa -out {key.name} 2048")
        modulus = openssl(f"rsa -in {key.name} -noout -modulus").decode().split("=")[1]
        jwk = {"e": "AQAB", "kty": "RSA", "n": encode(bytes.fromhex(modulus))}
        signer: dict[str, Any] = {"jwk": jwk}

        def post(url: str, payload: Any = b"") -> Any:
            with urllib.request.urlopen(base + "new-nonce") as response:
                header = signer | {"alg": "RS256", "url": url, "nonce": response.headers["Replay-Nonce"]}
            body = json.dumps(jws(header, payload, lambda text: openssl(f"dgst -sha256 -sign {key.name}", text)))
            request = urllib.request.Request(url, body.encode(), {"Content-Type": "application/jose+json"})
            with urllib.request.urlopen(request) as response:
                return json.load(response) | {"location": response.headers["Location"]}

        secret, url = base64.urlsafe_b64decode(binding["key"] + "="), base + "new-account"
        header = {"alg": "HS256", "kid": binding["id"], "url": url}
        bound = jws(header, jwk, lambda text: hmac.digest(secret, text, "sha256"))
        account: str = post(url, {"contact": ["mailto:ann@example.org"], "externalAccountBinding": bound})["location"]
        signer = {"kid": account}
        order, _ = (post(base + "new-order", {"identifiers": [{"type": "dns", "value": f"{n}.example"}]}) for n in "ab")
        (authorization,) = order["authorizations"]
        (challenge,) = (one for one in post(authorization)["challenges"] if one["type"] == "dns-01")
        proof = digest(challenge["token"] + "." + digest(json.dumps(jwk, separators=(",", ":"))))
        threading.Thread(target=answer, args=(resolver, proof.encode()), daemon=True).start()
        post(challenge["url"], {})
        wait_for(lambda: post(authorization)["status"] == "valid")
        names = "-subj /CN=a.example -addext subjectAltName=DNS:a.example"
        csr = openssl(f"req -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout /dev/null -outform DER {names}")
        assert post(order["finalize"], {"csr": encode(csr)})["status"] == "valid"
        return account.rsplit("/", 1)[1]
