"""Other clients of a node, which read and write while a row runs, and note their longest waits.

They are a process of their own, because a row that holds Python's lock would look like a wait.
"""

import dataclasses
import json
import multiprocessing
import ssl
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from http.client import HTTPException, HTTPSConnection
from multiprocessing.connection import Connection
from pathlib import Path

from compare import Failure
from servers import BYSTANDERS_FOLDER, WAIT_SECONDS, Node, Request

READ_PAUSE_SECONDS = 0.005
WRITE_PAUSE_SECONDS = 0.05
# A connection belongs to the worker that has this share of all workers' time during so many of its reads.
PROBE_SHARE = 0.8
PROBE_READS = 5


@dataclasses.dataclass
class Waits:
    """The longest times from a request to its response, in microseconds."""

    read: float = 0
    write: float = 0


@dataclasses.dataclass(frozen=True)
class Target:
    pid: int
    address: str
    authority: Path
    token: str

    def request(self, method: str, name: str, body: bytes | None) -> Request:
        """Returns a request on a new connection."""
        tls = ssl.create_default_context(cafile=self.authority)
        connection = HTTPSConnection(self.address.removeprefix("https://"), timeout=WAIT_SECONDS, context=tls)
        path = f"{BYSTANDERS_FOLDER}/{name}"
        return Request(connection, method, path, body, {"X-Vault-Token": self.token}, '"version"')


@contextmanager
def beside(node: Node) -> Iterator[Waits]:
    """Keeps a reader on each worker, and one writer. The waits are filled in when the block ends."""
    ours, theirs = multiprocessing.Pipe()
    target = Target(node.pid, node.address, node.authority, node.bystanders_token)
    process = multiprocessing.get_context("forkserver").Process(target=stand_by, args=(target, theirs))
    process.start()
    theirs.close()

    try:
        waits = Waits()
        receive(ours)
        yield waits
        ours.send(None)
        waits.read, waits.write = receive(ours)
    finally:
        process.kill()
        process.join()
        ours.close()


def receive(pipe: Connection) -> list[float]:
    try:
        message: list[float] | str = pipe.recv()
    except EOFError:
        raise Failure("the clients beside the row have ended") from None
    if isinstance(message, str):
        raise Failure(f"a client beside the row: {message}")
    return message


def stand_by(target: Target, pipe: Connection) -> None:
    """Sends an empty list once it has begun, and the waits once it is told to end. An error is sent as text."""
    try:
        reads = read_on_each_worker(target)
        write = target.request("POST", "written", None)
        write.connection.connect()

        ended = threading.Event()
        with ThreadPoolExecutor(len(reads) + 1) as pool:
            readers = [pool.submit(longest_us, read, READ_PAUSE_SECONDS, ended) for read in reads]
            writer = pool.submit(longest_us, write, WRITE_PAUSE_SECONDS, ended)
            try:
                pipe.send([])
                pipe.recv()
            finally:
                ended.set()
        pipe.send([max(reader.result() for reader in readers), writer.result()])
    except (Failure, HTTPException, OSError) as error:
        pipe.send(f"{type(error).__name__}: {error}")


def longest_us(request: Request, pause_seconds: float, ended: threading.Event) -> float:
    longest = 0.0
    while True:
        began = time.monotonic()
        if request.method == "POST":
            request.body = json.dumps({"data": {"time": str(began)}}).encode()
        request()
        longest = max(longest, time.monotonic() - began)
        if ended.wait(pause_seconds):
            return longest * 1e6


def read_on_each_worker(target: Target) -> list[Request]:
    """The kernel chooses a connection's worker, so this connects until every worker has been seen to serve one."""
    threads = Path(f"/proc/{target.pid}/task").iterdir()
    workers = [thread for thread in threads if is_worker(thread)]
    if not workers:
        raise Failure("the node has no threads that are named like workers")

    found: dict[Path, Request] = {}
    deadline = time.monotonic() + WAIT_SECONDS
    while len(found) < len(workers):
        if time.monotonic() > deadline:
            raise Failure(f"only {len(found)} of {len(workers)} workers got a reader")
        read = target.request("GET", "read", None)
        worker = serving_worker(read, workers)
        if worker and worker not in found:
            found[worker] = read
        else:
            read.connection.close()
    return list(found.values())


def is_worker(thread: Path) -> bool:
    try:
        prefix, _, number = (thread / "comm").read_text().strip().partition("-")
    except FileNotFoundError, ProcessLookupError:
        return False
    return prefix == "api" and number.isdigit()


def serving_worker(read: Request, workers: list[Path]) -> Path | None:
    """Returns nothing if other work of the node leaves a doubt."""
    before = {worker: used_ns(worker) for worker in workers}
    for _ in range(PROBE_READS):
        read()
    used = {worker: used_ns(worker) - before[worker] for worker in workers}
    return next((worker for worker in workers if used[worker] > PROBE_SHARE * sum(used.values())), None)


def used_ns(thread: Path) -> int:
    return int((thread / "schedstat").read_text().split()[0])
