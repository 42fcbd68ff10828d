"""Proofs of a key (RFC 9449). This module is imported with the first grant."""

import base64
import hashlib
import secrets
import time

from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.asymmetric.utils import decode_dss_signature
from cryptography.hazmat.primitives.hashes import SHA256

from . import _json


def _base64(octets: bytes) -> str:
    return base64.urlsafe_b64encode(octets).rstrip(b"=").decode()


def _octets(number: int) -> bytes:
    return number.to_bytes(32, "big")


class Signer:
    """A P-256 key that never leaves memory, and the server's newest nonce."""

    def __init__(self) -> None:
        self.nonce: str | None = None
        self._key = ec.generate_private_key(ec.SECP256R1())
        point = self._key.public_key().public_numbers()
        jwk = {"crv": "P-256", "kty": "EC", "x": _base64(_octets(point.x)), "y": _base64(_octets(point.y))}
        self._header = _base64(_json.encode({"typ": "dpop+jwt", "alg": "ES256", "jwk": jwk}))

    def prove(self, method: str, url: str, token: str) -> str:
        claims = _json.without_none(
            jti=secrets.token_hex(16),
            htm=method,
            htu=url,
            # The server compares it with real time.
            iat=int(time.time()),
            ath=_base64(hashlib.sha256(token.encode()).digest()),
            nonce=self.nonce,
        )
        signed = f"{self._header}.{_base64(_json.encode(claims))}"
        r, s = decode_dss_signature(self._key.sign(signed.encode(), ec.ECDSA(SHA256())))
        return f"{signed}.{_base64(_octets(r) + _octets(s))}"
