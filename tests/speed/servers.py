"""One durable node of Keyward or Vault, and the requests and commands that a row gives it."""

import contextlib
import dataclasses
import functools
import itertools
import json
import os
import resource
import shlex
import ssl
import subprocess
import time
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPConnection, HTTPMessage, HTTPSConnection
from pathlib import Path
from typing import Any

from compare import Failure
from compare_vault import Cluster, is_vault, processor_us, start_keyward, start_vault

WAIT_SECONDS = 120
FILLING_CLIENTS = 8
# A node has finished its work in the background when it uses less than this share of a core for this long.
QUIET_SHARE = 0.05
QUIET_SECONDS = 0.01
BYSTANDERS_FOLDER = "secret/data/bystanders"
SETTINGS = """\
egress.private_networks = ["127.0.0.1/32"]
enforcement.authzen_rate_per_s = 0
notifications.destinations = ["127.0.0.1"]
rotation.hook_destinations = ["127.0.0.1"]
"""

# A text that the response must contain, or a test of its JSON.
type Expectation = str | Callable[[Any], object]


@dataclasses.dataclass
class Request:
    """A request that is sent when it is called. A path without a leading slash is below /v1/."""

    connection: HTTPConnection
    method: str
    path: str
    body: bytes | None
    headers: dict[str, str]
    expect: Expectation
    statuses: range = range(200, 300)

    def __call__(self) -> bytes:
        return self.exchange()[1]

    def exchange(self) -> tuple[HTTPMessage, bytes]:
        """Returns the headers and the body of the response."""
        path = self.path if self.path.startswith("/") else f"/v1/{self.path}"
        self.connection.request(self.method, path, self.body, self.headers)
        response = self.connection.getresponse()
        body = response.read()

        if response.status not in self.statuses or not meets(body, self.expect):
            raise Failure(f"{self.method} {path}: {response.status} {body[:600]!r}")
        return response.headers, body

    def refused(self, status: int) -> Request:
        """Returns the same request, which must be refused."""
        return dataclasses.replace(self, statuses=range(status, status + 1))

    def json(self) -> Any:
        return json.loads(self() or "{}")

    def data(self) -> Any:
        return self.json()["data"]


def meets(output: bytes, expect: Expectation) -> bool:
    return expect.encode() in output if isinstance(expect, str) else bool(expect(json.loads(output)))


class Node:
    """An initialised node with TLS and an audit file. It stops when `stack` closes."""

    def __init__(self, stack: contextlib.ExitStack, binary: Path, keyward: Path, workers: int = 0) -> None:
        self.stack = stack
        self.binary = binary
        self.keyward = keyward
        self.is_vault = is_vault(binary)
        cluster = Cluster(stack, str(binary), keyward, [])
        # Without these, an AWS login would look for credentials outside this machine.
        cluster.variables |= {
            "AWS_EC2_METADATA_DISABLED": "true",
            "AWS_ACCESS_KEY_ID": "a",
            "AWS_SECRET_ACCESS_KEY": "b",
        }
        if self.is_vault:
            start_vault(cluster, binary, 1)
        else:
            start_keyward(cluster, binary, 1, f"{SETTINGS}listen.workers = {workers}\n")

        self.home = cluster.home
        [self.pid] = cluster.pids
        [self.address] = cluster.addresses
        self.root = cluster.variables["KEYWARD_TOKEN"]
        self.unseal_key = cluster.unseal_key
        self.authority = self.home / cluster.variables["KEYWARD_CACERT"]
        self.connections: list[HTTPConnection] = []
        self.connection = self.connect()
        self.numbers = itertools.count()
        self.clients: list[subprocess.Popen[str]] = []
        stack.callback(self.end_row)

        self.mount("kv", "secret", options={"version": "2"})
        # Vault prepares such a mount in the background.
        wait_until(self.post(f"{BYSTANDERS_FOLDER}/read", {"data": {"a": "b"}}))
        rights = f'path "{BYSTANDERS_FOLDER}/*" {{ capabilities = ["create", "read", "update"] }}'
        self.post("sys/policies/acl/bystanders", {"policy": rights})()
        made = self.post("auth/token/create-orphan", {"policies": ["bystanders"]}).json()
        self.bystanders_token: str = made["auth"]["client_token"]

    def connect(self, certificate: tuple[Path, Path] | None = None) -> HTTPSConnection:
        tls = ssl.create_default_context(cafile=self.authority)
        if certificate:
            tls.load_cert_chain(*certificate)
        connection = HTTPSConnection(self.address.removeprefix("https://"), timeout=WAIT_SECONDS, context=tls)
        self.connections.append(connection)
        return connection

    def request(
        self,
        method: str,
        path: str,
        body: object = None,
        expect: Expectation = "",
        *,
        token: str | None = None,
        headers: dict[str, str] | None = None,
        connection: HTTPConnection | None = None,
    ) -> Request:
        """The token is the root token unless one is given; an empty one is left out."""
        fields = {}
        if token != "":
            fields["X-Vault-Token"] = token or self.root
        if body is not None:
            fields["Content-Type"] = "application/merge-patch+json" if method == "PATCH" else "application/json"
        content = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
        return Request(connection or self.connection, method, path, content, fields | (headers or {}), expect)

    def get(self, path: str, expect: Expectation, **options: Any) -> Request:
        return self.request("GET", path, None, expect, **options)

    def post(self, path: str, body: object, expect: Expectation = "", **options: Any) -> Request:
        return self.request("POST", path, body, expect, **options)

    def listing(self, path: str, at_least: int) -> Request:
        return self.get(f"{path}?list=true", lambda body: len(body["data"]["keys"]) >= at_least)

    def fill(self, requests: Iterable[Request]) -> list[Any]:
        """Sends requests side by side, and returns their JSON in order."""

        def send(batch: tuple[Request, ...]) -> list[Any]:
            with contextlib.closing(self.connect()) as connection:
                return [dataclasses.replace(request, connection=connection).json() for request in batch]

        waiting = list(requests)
        batches = itertools.batched(waiting, len(waiting) // FILLING_CLIENTS + 1)
        with ThreadPoolExecutor(FILLING_CLIENTS) as pool:
            return [body for bodies in pool.map(send, batches) for body in bodies]

    def name(self) -> str:
        """Returns a name that nothing on this node has."""
        return f"n{next(self.numbers)}"

    def mount(self, kind: str, path: str = "", **settings: object) -> str:
        path = path or self.name()
        self.post(f"sys/mounts/{path}", {"type": kind} | settings)()
        return path

    @functools.cache
    def shared_mount(self, kind: str) -> str:
        return self.mount(kind)

    def auth_mount(self, kind: str) -> str:
        path = self.name()
        self.post(f"sys/auth/{path}", {"type": kind})()
        return f"auth/{path}"

    def file(self, text: str, suffix: str = "") -> Path:
        path = self.home / (self.name() + suffix)
        path.touch(0o600)
        path.write_text(text)
        return path

    def variables(self, token: str | None = None) -> dict[str, str]:
        prefix = "VAULT" if self.is_vault else "KEYWARD"
        settings = {"ADDR": self.address, "CACERT": str(self.authority), "TOKEN": self.root if token is None else token}
        given = {f"{prefix}_{name}": value for name, value in settings.items() if value}
        return given | {"HOME": str(self.home), "PATH": os.environ["PATH"]}

    def command(self, arguments: str, expect: Expectation, **options: Any) -> Callable[[], bytes]:
        """Returns a call of the node's own binary."""
        return self.program([str(self.binary), *shlex.split(arguments)], expect, **options)

    def program(
        self,
        words: list[str],
        expect: Expectation,
        *,
        text: str = "",
        status: int = 0,
        token: str | None = None,
        folder: Path | None = None,
        variables: dict[str, str] | None = None,
    ) -> Callable[[], bytes]:
        def run() -> bytes:
            result = subprocess.run(
                words,
                cwd=folder or self.home,
                env=self.variables(token) | (variables or {}),
                input=text.encode(),
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                timeout=WAIT_SECONDS,
            )
            if result.returncode != status or not meets(result.stdout, expect):
                raise Failure(f"{shlex.join(words)[:200]}: {result.returncode} {result.stdout[-600:]!r}")
            return result.stdout

        return run

    def start_client(self, words: list[str]) -> subprocess.Popen[str]:
        """Starts a program whose processor time counts with the node's, until the row ends."""
        pipe = subprocess.PIPE
        with (self.home / "clients.log").open("a") as log:
            client = subprocess.Popen(
                words, cwd=self.home, env=self.variables(), stdin=pipe, stdout=pipe, stderr=log, text=True
            )
        self.clients.append(client)
        return client

    def end_row(self) -> None:
        """A closed connection opens again with its next request."""
        for connection in self.connections:
            connection.close()
        self.stop_clients()

    def stop_clients(self) -> None:
        while self.clients:
            with self.clients.pop() as client:
                client.kill()

    def used_us(self) -> float:
        """Returns the processor time of the node, its running clients, and all commands that have ended."""
        ended = resource.getrusage(resource.RUSAGE_CHILDREN)
        running = [self.pid, *(client.pid for client in self.clients)]
        return sum(map(processor_us, running)) + (ended.ru_utime + ended.ru_stime) * 1e6

    def await_quiet(self) -> None:
        deadline = time.monotonic() + WAIT_SECONDS
        while time.monotonic() < deadline:
            before = self.used_us()
            time.sleep(QUIET_SECONDS)
            if self.used_us() - before < QUIET_SHARE * QUIET_SECONDS * 1e6:
                return
        raise Failure("the node stays busy without requests")


def wait_until(attempt: Callable[[], object]) -> None:
    """Repeats an attempt until it does not fail."""
    deadline = time.monotonic() + WAIT_SECONDS
    while True:
        try:
            attempt()
            return
        except Failure, OSError:
            if time.monotonic() > deadline:
                raise
        time.sleep(0.02)
