"""Requests to a server that holds as many as it may of something, such as hooks, quotas or issuers."""

import functools
import secrets
from collections.abc import Callable

from mocks import serve
from rows import Job, Jobs, edit, limit_row, policies, public_key, repeat, secret, token, variables
from servers import Node, Request

KEY = "SERVICE0_PASSWORD"


def declare(name: str, unit: str, most: int, add: Callable[[Node, int], Request], task: Callable[[Node], Job]) -> None:
    """`add` is given the number of an item. The job of `task` must leave the number of items as it is."""

    def scene(node: Node, size: int) -> None:
        for number in range(size):
            add(node, number)()

    @limit_row(name, unit, most // 10, most, scene=scene)
    def _(node: Node, size: int) -> Jobs:
        return repeat(task(node))


def declare_settings(name: str, unit: str, most: int, write: Callable[[Node, int], Request]) -> None:
    """The job writes one item again, and then reads a secret, which may have to load them all."""

    def task(node: Node) -> Job:
        reader = token(node, policies(node, 4))["client_token"]
        read = node.get(f"secret/data/{secret(node, variables(7))}", KEY, token=reader)
        return lambda: (write(node, 0)(), read())

    declare(f"change {name}, then read", unit, most, write, task)


@functools.cache
def receiver(node: Node) -> str:
    return f"http://127.0.0.1:{serve(node, 'application/json', '{}')}"


def hook(node: Node, number: int) -> Request:
    settings = {"url": f"{receiver(node)}/{node.name()}", "secrets": [f"secret/prod/app{number}"]}
    return node.post(f"sys/hooks/hook{number}", settings)


def channel(node: Node, number: int) -> Request:
    return node.post(f"sys/notifications/channels/channel{number}", {"url": f"{receiver(node)}/{node.name()}"})


def quota(node: Node, number: int) -> Request:
    settings = {"path": f"secret/data/app{number}", "rate": 1000 + secrets.randbelow(1000)}
    return node.post(f"sys/quotas/rate-limit/quota{number}", settings)


@functools.cache
def issuer_key(node: Node) -> str:
    return public_key(node, "ecdsa-p256")


def issuer(node: Node, number: int) -> Request:
    settings = {"issuer": f"https://issuer{number}.invalid", "public_keys": [issuer_key(node)]}
    return node.post(f"sys/oauth/issuers/issuer{number}", settings | {"groups_claim": node.name()})


def denial(node: Node, number: int) -> Request:
    if number == 0:
        issuer(node, 0)()
    return node.post("sys/oauth/denied", {"issuer": "issuer0", "jti": f"token{number}"})


def signing_key(node: Node, number: int) -> Request:
    node.post(f"identity/oidc/key/key{number}", {"algorithm": "ES256", "allowed_client_ids": ["*"]})()
    return node.post(f"identity/oidc/role/role{number}", {"key": f"key{number}"})


def root(node: Node, number: int) -> Request:
    settings = {"common_name": f"authority{number}", "key_type": "ec"}
    return node.post(f"{node.shared_mount('pki')}/root/generate/internal", settings)


def incident(node: Node, number: int) -> Request:
    return node.post("sys/incidents", {"secret": f"secret/{secret(node, variables(1))}"})


declare_settings("a hook", "hooks", 1000, hook)
declare_settings("a channel", "channels", 32, channel)
declare_settings("a quota", "quotas", 256, quota)
declare_settings("an issuer of access tokens", "issuers", 32, issuer)
declare("list denied access tokens", "tokens", 10_000, denial, lambda node: node.get("sys/oauth/denied", "token0"))
declare("read the JWKS", "keys", 255, signing_key, lambda node: node.get("identity/oidc/.well-known/keys", "ES256"))
declare(
    "rotate all CRLs", "issuers", 512, root, lambda node: node.get(f"{node.shared_mount('pki')}/crl/rotate", "true")
)
declare("list incidents", "open incidents", 1000, incident, lambda node: node.get("sys/incidents", "secret/prod/"))


@limit_row("write and test egress rules", "rules", 6, 64)
def _(node: Node, size: int) -> Jobs:
    path = secret(node, variables(1))
    rule = {"scheme": "http", "host": "127.0.0.1", "host_ip": True, "network": "private", "cidrs": ["127.0.0.1"]}
    rule |= {"port": int(receiver(node).rpartition(":")[2]), "placements": ["header:x-key"]}

    def change() -> Job:
        prefixes = [f"/{node.name()}" for _ in range(size)]
        write = node.post(f"sys/egress/secret/{path}", {"rules": [rule | {"path_prefix": each} for each in prefixes]})
        test = node.post(f"sys/egress-test/secret/{path}", {"url": receiver(node) + prefixes[-1]}, '"allowed":true')
        return lambda: (write(), test())

    return change


@limit_row("a write with an idempotency key", "keys of the token", 400, 4000)
def _(node: Node, size: int) -> Jobs:
    writer = node.post("auth/token/create", {}).json()["auth"]["client_token"]

    def write() -> Request:
        operation = edit(f"prod/{node.name()}", variables(1))
        headers = {"Idempotency-Key": secrets.token_hex(16)}
        return node.post("bulk", {"operations": [operation]}, '"done"', token=writer, headers=headers)

    node.fill(write() for _ in range(size))
    return write


@limit_row("prove audit records", "records", 10, 100)
def _(node: Node, size: int) -> Jobs:
    node.fill([node.get(f"secret/data/{secret(node, variables(1))}", KEY)] * size)
    found = node.post("sys/audit-search", {"limit": size}).data()["records"]
    ids = [each["record"]["id"] for each in found]
    return repeat(node.post("sys/audit-proofs", {"records": ids}, ids[-1]))
