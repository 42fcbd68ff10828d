"""Accepts a webhook that is signed with a key in the agent's file. Run it with `gunicorn verifier:application`."""

import hmac
from collections.abc import Callable
from pathlib import Path
from typing import Any

BODY_BYTES_MAX = 1 << 20


def is_signed(body: bytes, signature: bytes) -> bool:
    keys = [line.strip() for line in Path("keys").read_bytes().splitlines() if line.strip()]
    return any(hmac.compare_digest(hmac.digest(key, body, "sha256").hex().encode(), signature) for key in keys)


def application(request: dict[str, Any], start_response: Callable[..., object]) -> list[bytes]:
    body = request["wsgi.input"].read(BODY_BYTES_MAX)
    signature = request.get("HTTP_X_SIGNATURE", "").encode()

    start_response("204 No Content" if is_signed(body, signature) else "401 Unauthorized", [])
    return []
