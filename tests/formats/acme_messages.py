"""The signed messages of an ACME client, and a name server's answer to a challenge."""

import base64
import hashlib
import json
import socket
import subprocess
from typing import Any


def answer(resolver: socket.socket, text: bytes) -> None:
    """Answers one query with a TXT record."""
    query, client = resolver.recvfrom(512)
    question = query[12 : query.index(0, 12) + 5]
    record = bytes.fromhex("c00c 0010 0001 00000000") + bytes([0, len(text) + 1, len(text)]) + text
    resolver.sendto(query[:2] + bytes.fromhex("8180 0001 0001 0000 0000") + question + record, client)


def openssl(arguments: str, text: bytes = b"") -> bytes:
    return subprocess.check_output(["openssl", *arguments.split()], input=text)


def encode(value: Any) -> str:
    value = value if isinstance(value, bytes) else json.dumps(value).encode()
    return base64.urlsafe_b64encode(value).decode().rstrip("=")


def digest(text: str) -> str:
    return encode(hashlib.sha256(text.encode()).digest())


def jws(header: Any, payload: Any, sign: Any) -> dict[str, str]:
    parts = {"protected": encode(header), "payload": encode(payload)}
    return parts | {"signature": encode(sign(".".join(parts.values()).encode()))}
