"""The ACME server. Requests are signed before a round, so that the client's `openssl` does not count."""

import functools
import json
import socket
import threading
import time
from collections.abc import Iterable
from typing import Any

from compare import Failure
from formats.acme_messages import answer, digest, encode, jws, openssl
from rows import Job, Jobs, hosts, row, tool
from servers import WAIT_SECONDS, Node, Request, wait_until

# After the name server's answer, a job asks for the result this often, and doubles the pause each time.
POLLS = 8
FIRST_PAUSE_SECONDS = 0.02


@functools.cache
def directory(node: Node) -> tuple[str, socket.socket]:
    """Returns the URL of a directory, and the socket of its name server."""
    mount = node.mount("pki", config={"max_lease_ttl": "8760h"})
    node.post(f"sys/mounts/{mount}/tune", {"allowed_response_headers": ["Replay-Nonce", "Link", "Location"]})()
    node.post(f"{mount}/root/generate/internal", {"common_name": "authority", "key_type": "ec", "ttl": "8760h"})()
    role = {"allowed_domains": "example.com", "allow_subdomains": True, "key_type": "any", "ttl": "24h"}
    node.post(f"{mount}/roles/web", role)()

    resolver = node.stack.enter_context(socket.socket(type=socket.SOCK_DGRAM))
    resolver.bind(("127.0.0.1", 0))
    resolver.settimeout(WAIT_SECONDS)
    base = f"{node.address}/v1/{mount}"
    node.post(f"{mount}/config/cluster", {"path": base})()
    settings = {"default_directory_policy": "role:web", "dns_resolver": f"127.0.0.1:{resolver.getsockname()[1]}"}
    node.post(f"{mount}/config/acme", settings | {"enabled": True, "eab_policy": "not-required"})()
    return f"{base}/acme", resolver


class Account:
    def __init__(self, node: Node) -> None:
        self.node = node
        self.base, self.resolver = directory(node)
        self.key = node.file(openssl("genrsa 2048").decode())
        modulus = openssl(f"rsa -in {self.key} -noout -modulus").decode().split("=")[1]
        self.jwk = {"e": "AQAB", "kty": "RSA", "n": encode(bytes.fromhex(modulus))}
        self.signer: dict[str, Any] = {"jwk": self.jwk}

    def post(self, url: str, payload: Any = b"", expect: str = "") -> Request:
        node = self.node
        headers, _ = node.get(f"{self.base}/new-nonce".removeprefix(node.address), "", token="").exchange()
        header = self.signer | {"alg": "RS256", "url": url, "nonce": headers["Replay-Nonce"]}
        body = jws(header, payload, lambda text: openssl(f"dgst -sha256 -sign {self.key}", text))
        kind = {"Content-Type": "application/jose+json"}
        return node.post(url.removeprefix(node.address), body, expect, token="", headers=kind)

    def registration(self) -> Request:
        return self.post(f"{self.base}/new-account", {"termsOfServiceAgreed": True}, '"valid"')

    def order(self, names: Iterable[str], expect: str = "authorizations") -> Request:
        identifiers = [{"type": "dns", "value": name} for name in names]
        return self.post(f"{self.base}/new-order", {"identifiers": identifiers}, expect)

    def validation(self, authorization: str) -> Job:
        challenge = next(one for one in self.post(authorization).json()["challenges"] if one["type"] == "dns-01")
        proof = digest(f"{challenge['token']}.{digest(json.dumps(self.jwk, separators=(',', ':')))}")
        accept = self.post(challenge["url"], {})
        polls = [self.post(authorization) for _ in range(POLLS)]

        def validate() -> None:
            name_server = threading.Thread(target=answer, args=(self.resolver, proof.encode()), daemon=True)
            name_server.start()
            accept()
            name_server.join()
            for number, poll in enumerate(polls):
                time.sleep(FIRST_PAUSE_SECONDS * 2**number)
                if poll.json()["status"] == "valid":
                    return
            raise Failure("the challenge has not become valid")

        return validate

    def ready_order(self) -> tuple[str, Any]:
        """Returns a new name, and its order, whose challenge is met."""
        name = f"{self.node.name()}.example.com"
        headers, body = self.order([name]).exchange()
        order = json.loads(body)
        self.validation(order["authorizations"][0])()
        wait_until(lambda: self.post(headers["Location"], expect='"ready"')())
        return name, order


def registered(node: Node) -> Account:
    account = Account(node)
    headers, _ = account.registration().exchange()
    account.signer = {"kid": headers["Location"]}
    return account


@row("acme: nonce", "request", 1)
def _(node: Node, size: int) -> Jobs:
    request = node.get(f"{directory(node)[0]}/new-nonce".removeprefix(node.address), "", token="")

    def get() -> None:
        if "Replay-Nonce" not in request.exchange()[0]:
            raise Failure("the response has no nonce")

    return lambda: get


@row("acme: new account", "account", 1, jobs_max=5)
def _(node: Node, size: int) -> Jobs:
    return lambda: Account(node).registration()


@row("acme: new order", "names", 10, 100, jobs_max=3)
def _(node: Node, size: int) -> Jobs:
    account = registered(node)
    return lambda: account.order(f"{node.name()}.{host}" for host in hosts(size).split(","))


@row("acme: meet a DNS challenge", "name", 1, jobs_max=1)
def _(node: Node, size: int) -> Jobs:
    account = registered(node)
    return lambda: account.validation(account.order([f"{node.name()}.example.com"]).json()["authorizations"][0])


@row("acme: finalize an order", "name", 1, jobs_max=1)
def _(node: Node, size: int) -> Jobs:
    account = registered(node)

    def finalize() -> Job:
        name, order = account.ready_order()
        key = f"-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout {node.name()}"
        request = tool(node, f"openssl req {key} -outform DER -subj /CN={name} -addext subjectAltName=DNS:{name}")
        return account.post(order["finalize"], {"csr": encode(request)}, '"certificate"')

    return finalize
