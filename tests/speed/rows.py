"""How a row is declared, and the inputs that several subjects use."""

import base64
import dataclasses
import functools
import json
import os
import secrets
import subprocess
from collections.abc import Callable
from typing import Any

from servers import Node, Request

EDITS_KEPT = 64

# What is timed. It raises `Failure` unless it has succeeded.
type Job = Callable[[], object]
# Makes the next job. Requests that it sends itself are not timed.
type Jobs = Callable[[], Job]
# Prepares a node for one size of a row.
type Setup = Callable[[Node, int], Jobs]


@dataclasses.dataclass(frozen=True)
class Row:
    name: str
    unit: str
    sizes: tuple[int, ...]
    setup: Setup
    has_vault: bool
    # Fills a new node for each size, if the input is all that a server holds. Consecutive rows share these nodes.
    scene: Callable[[Node, int], object] | None = None
    # The name of the row's private-key operation in `openssl speed`.
    floor: str = ""
    # A password hash or a search for primes, which is slow on purpose or by chance.
    is_exempt: bool = False
    is_daily: bool = False
    # Limits the jobs of a round, if they are dear to prepare or would change the size of the input.
    jobs_max: int = 200


ROWS: list[Row] = []


def row(name: str, unit: str, *sizes: int, has_vault: bool = True, **options: Any) -> Callable[[Setup], Setup]:
    """Declares a row that Vault has too."""

    def declare(setup: Setup) -> Setup:
        ROWS.append(Row(name, unit, sizes, setup, has_vault, **options))
        return setup

    return declare


own_row = functools.partial(row, has_vault=False)


def limit_row(name: str, unit: str, *sizes: int, **options: Any) -> Callable[[Setup], Setup]:
    """Declares a row whose largest input is at a stated limit. Vault's limits differ, so it must be asked for."""
    return row(f"limit: {name}", unit, *sizes, **{"has_vault": False, "jobs_max": 3} | options)


def repeat(job: Job) -> Jobs:
    return lambda: job


def empty(node: Node, size: int) -> None:
    """A scene for rows that must not leave their data on the node that most rows share."""


def variables(count: int) -> dict[str, str]:
    return {f"SERVICE{number}_PASSWORD": secrets.token_hex(16) for number in range(count)}


def labels(count: int) -> dict[str, str]:
    return {f"label{number}": secrets.token_hex(8) for number in range(count)}


def encoded(size: int) -> str:
    return base64.b64encode(os.urandom(size)).decode()


def hosts(count: int) -> str:
    return ",".join(f"host{number}.example.com" for number in range(count))


def secret(node: Node, data: dict[str, str], versions: int = 1) -> str:
    """Stores a secret, and returns its path below `secret/`."""
    path = f"prod/{node.name()}"
    if versions > 1:
        node.post(f"secret/metadata/{path}", {"max_versions": versions})()
    for _ in range(versions):
        node.post(f"secret/data/{path}", {"data": data})()
    return path


@functools.cache
def folder(node: Node, count: int) -> str:
    """Returns a folder below `secret/` with the secrets `app0` and so on, which no row changes."""
    path = f"prod/{node.name()}"
    node.fill(node.post(f"secret/data/{path}/app{number}", {"data": variables(3)}) for number in range(count))
    return path


def policy_text(paths: int) -> str:
    team = secrets.token_hex(4)
    rule = 'path "secret/data/%s/app%d/*" {\n  capabilities = ["read", "list"]\n}\n'
    return "".join(rule % (team, number) for number in range(paths))


def policy(node: Node, text: str) -> str:
    name = node.name()
    node.post(f"sys/policies/acl/{name}", {"policy": text})()
    return name


@functools.cache
def policies(node: Node, count: int) -> list[str]:
    """Returns policies, of which the last allows reading `secret/prod/`."""
    texts = [policy_text(5) for _ in range(count - 1)] + ['path "secret/data/prod/*" { capabilities = ["read"] }']
    return [policy(node, text) for text in texts]


def token(node: Node, names: list[str], **settings: object) -> dict[str, Any]:
    """Returns the `auth` of a new token with these policies."""
    return dict(node.post("auth/token/create", {"policies": names, "ttl": "1h"} | settings).json()["auth"])


@functools.cache
def transit_key(node: Node, kind: str, derived: bool = False) -> tuple[str, str]:
    """Returns a mount and the name of a key in it."""
    mount = node.shared_mount("transit")
    name = node.name()
    node.post(f"{mount}/keys/{name}", {"type": kind, "derived": derived})()
    return mount, name


def public_key(node: Node, kind: str) -> str:
    mount, name = transit_key(node, kind)
    return str(node.get(f"{mount}/keys/{name}", "public_key").data()["keys"]["1"]["public_key"])


def base64url(octets: bytes) -> str:
    return base64.urlsafe_b64encode(octets).rstrip(b"=").decode()


def jwt(node: Node, kind: str, header: dict[str, Any], claims: dict[str, Any]) -> str:
    """Has the node sign a JWT with its transit key, so that the table needs no package for that."""
    mount, name = transit_key(node, kind)
    text = ".".join(base64url(json.dumps(part).encode()) for part in (header, claims))
    body = {"input": base64.b64encode(text.encode()).decode(), "marshaling_algorithm": "jws"}
    if kind.startswith("rsa"):
        body["signature_algorithm"] = "pkcs1v15"
    signature = node.post(f"{mount}/sign/{name}", body).data()["signature"]
    return f"{text}.{signature.rpartition(':')[2]}"


def tool(node: Node, command: str) -> bytes:
    return subprocess.run(command.split(), cwd=node.home, check=True, capture_output=True).stdout


def uri(path: str) -> str:
    return f"keyward+kv2://secret/{path}"


def edit(path: str, data: dict[str, str]) -> dict[str, Any]:
    return {"op": "edit", "uri": uri(path), "variables": {name: {"value": value} for name, value in data.items()}}


def bulk(node: Node, *operations: dict[str, Any], **options: object) -> Request:
    """The status is 200 even if an operation has failed."""

    def has_done_all(body: Any) -> bool:
        return [result["status"] for result in body["results"]] == ["done"] * len(operations)

    return node.post("bulk", {"operations": operations} | options, has_done_all)


def edited_secret(node: Node, size: int) -> str:
    """Stores a secret with as many edits as it keeps."""
    path = secret(node, variables(size))
    for _ in range(EDITS_KEPT):
        bulk(node, edit(path, variables(1)))()
    return path
