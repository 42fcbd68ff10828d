#!/usr/bin/env python3
"""Prints the processor time and the memory that a company's ordinary tasks cost one node. Needs Linux.

For each person there are 20 secrets of 30 keys in three versions, two machines, four access entries and 100 tokens.
"""

import argparse
import contextlib
import dataclasses
import json
import re
import resource
import shutil
import signal
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPSConnection
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.append(str(Path(__file__).resolve().parent.parent))
from browser import Browser  # noqa: E402
from compare import Failure, cache_folder, program  # noqa: E402
from node import Call, Node  # noqa: E402
from population import ADMINISTRATOR, DEVELOPER, PEOPLE_PER_TEAM, Company, dotenv, populate  # noqa: E402

# Enough that each of the two workers almost certainly has one.
READERS = 8
REQUESTS = 200
IDLE_SECONDS = 60
MAINTENANCE = "longest read during the maintenance of the first minute"
# Every machine may read it.
COMMON = "secret/common"
# No path and no key has this word, so a search for it is not cut short by a full page.
ABSENT = "nowhere"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=program)
    parser.add_argument("--people", type=int, default=1000, help="in a new company (default: %(default)s)")
    parser.add_argument("--data", type=Path, help="keeps the company for 30 days; each run measures a copy")
    parser.add_argument("--only", default="", help="a regular expression for the names of tasks")
    parser.add_argument("--rounds", type=int, default=3, help="of each task but the longest (default: %(default)s)")
    arguments = parser.parse_args()
    if arguments.people < PEOPLE_PER_TEAM or arguments.rounds < 1:
        parser.error(f"this needs at least {PEOPLE_PER_TEAM} people and one round")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))

    with contextlib.ExitStack() as stack:
        # Not in /tmp, which may be in memory.
        work = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="company-", dir=cache_folder())))
        original = (arguments.data or work / "original").resolve()
        company = load_or_build(arguments.binary, original, arguments.people)

        def start(running: contextlib.ExitStack) -> Benchmark:
            running.callback(shutil.rmtree, work / "copy")
            shutil.copytree(original, work / "copy")
            return Benchmark(Node(running, arguments.binary, work / "copy"), company, arguments.only, arguments.rounds)

        print(f"{len(company.logins):,} machines and {len(company.readers):,} tokens\n")
        print("| task | processor ms in each round | kB | MiB afterwards | peak so far |\n|---|--:|--:|--:|--:|")
        # Its reads would count towards the restart of the other tasks, so it has a start of its own.
        if re.search(arguments.only, MAINTENANCE, re.IGNORECASE):
            with contextlib.ExitStack() as running:
                start(running).maintenance()
        start(stack).run()


def load_or_build(binary: Path, home: Path, people: int) -> Company:
    file = home / "credentials.json"
    if file.exists():
        return Company(**json.loads(file.read_text()))
    if any(home.glob("*")):
        sys.exit(f"{home} is neither empty nor a complete company")

    with contextlib.ExitStack() as stack:
        company = populate(Node(stack, binary, home), people)
    file.touch(mode=0o600)
    file.write_text(json.dumps(dataclasses.asdict(company)))
    return company


class Benchmark:
    def __init__(self, node: Node, company: Company, only: str, rounds: int) -> None:
        self.node = node
        self.company = company
        self.only = re.compile(only, re.IGNORECASE)
        self.rounds = rounds
        self.reads = [Call(token, f"secret/data/{path}") for token, path in company.readers.items()]
        self.secret = f"secret/{next(iter(company.readers.values()))}"
        # The size of the last page or output, if the current task has one.
        self.received_bytes: int | None = None

    def run(self) -> None:
        self.restart()

        # The other tasks thus meet full caches.
        self.row("one read with each token, per read", lambda: self.cost_of_each(self.reads), rounds=1)

        login = Call("", f"auth/userpass/login/{ADMINISTRATOR}", {"password": self.company.administrator_password})
        token = self.node.send(login)["auth"]["client_token"]
        with contextlib.closing(self.node.connect()) as connection:
            self.pages(Browser(connection, token))
        self.commands(token)
        self.requests(token)
        self.row("an idle minute", lambda: self.cost(lambda: time.sleep(IDLE_SECONDS)), rounds=1)
        self.incident(token)

        print("\nMB on disk:", ", ".join(f"{name} {self.megabytes(name):,.0f}" for name in ("state", "log", "audit")))

    def maintenance(self) -> None:
        """After a start, a node makes a backup and searches for overdue secrets and ending credentials."""
        self.await_first_read()
        self.print_row(MAINTENANCE, [self.longest_read_while(lambda: time.sleep(IDLE_SECONDS))])

    def await_first_read(self) -> None:
        for _ in self.node.attempts("serve a read"):
            with contextlib.suppress(Failure):
                self.node.send(self.reads[0])
                break

    def restart(self) -> None:
        self.await_first_read()
        self.print_row("restart to first read", [self.node.processor_seconds()])

        self.node.await_quiet()
        self.print_row("restart until quiet", [self.node.processor_seconds()])

    def pages(self, browser: Browser) -> None:
        links = {
            "an administrator opens a secret": f"secret?path={self.secret}",
            "a secret that all machines may read": f"secret?path={COMMON}",
            "its *Who can*": f"who-can?path={COMMON}",
            "*Access*": "access",
            "*Search*": f"search?q={ABSENT}",
            "*Today*": "today",
            "*Rotations*": "rotations",
            "*Leases*": "leases",
        }
        for name, link in links.items():
            self.row(name, lambda: self.cost_of_text(lambda: browser.open(link)))

    def commands(self, token: str) -> None:
        def change(command: str, undo: str) -> float:
            # The next request compiles the change, so it counts too.
            seconds = self.cost(lambda: (self.node.run(token, command), self.node.send(self.reads[0])))
            self.node.run(token, undo)
            self.node.send(self.reads[0])
            return seconds

        entry = f"{DEVELOPER} read {self.secret}"
        self.row("`people list`", lambda: self.cost(lambda: self.node.run(token, "people list")))
        for command in (f"authz who-can {COMMON}", f"kv search {self.secret.split('/')[3]}/"):
            self.row(f"`{command}`, with the command's own time", lambda: self.cost_of_command(token, command))
        self.row("`access allow`", lambda: change(f"access allow {entry}", f"access remove {entry}"))

    def requests(self, token: str) -> None:
        listing = Call(self.company.root_token, "auth/token/accessors?list=true")
        self.row("longest read while accessors are listed", lambda: self.longest_read_during(listing))
        others = {
            "while entries are listed": Call(token, "sys/access/entries"),
            "while all secrets are listed": Call(token, "secret/metadata/?scan=true"),
            "during a search by name": Call(token, "secrets/search", {"name": ABSENT}),
            "during a search by key": Call(token, "secrets/search", {"key": ABSENT}),
            "during `who-can`": Call(token, "policies/who-can", {"uri": f"keyward+kv2://{COMMON}"}),
        }
        for name, call in others.items():
            self.row(f"longest read {name}", lambda: self.longest_read_during(call))
        report = Call(token, "sys/reports/stale")
        self.row("longest read during a report of all secrets", lambda: self.longest_read_during(report))

        def writes() -> list[Call]:
            return [Call(token, f"secret/data/scratch/{number}", {"data": dotenv()}) for number in range(REQUESTS)]

        logins = [Call("", "auth/approle/login", login) for login in self.company.logins[:REQUESTS]]
        self.row("a single client's write", lambda: self.cost_of_each(writes()))
        self.row("a single client's login", lambda: self.cost_of_each(logins))

    def incident(self, token: str) -> None:
        """One of the machines has leaked its secret id."""
        name = "an incident: opening, then each status"
        if not self.only.search(name):
            return

        machine = self.secret.split("/")[3]
        before = self.node.processor_seconds()
        opened = self.node.send(Call(token, "sys/incidents", {"principal": machine}))["data"]
        if not any(row["kind"] == "credential" for row in opened["rows"]):
            raise Failure(f"the incident of {machine} lists no credential")
        results = [self.node.processor_seconds() - before]

        status = Call(token, f"sys/incidents/{opened['summary']['id']}")
        for _ in range(self.rounds):
            self.node.await_quiet()
            results.append(self.cost(lambda: self.node.send(status)))
        self.print_row(name, results)

    def longest_read_during(self, call: Call) -> float:
        return self.longest_read_while(lambda: self.node.send_all([call]))

    def longest_read_while(self, work: Callable[[], object]) -> float:
        """The server's processor time that passes during a read, which other programs disturb less than its latency."""
        has_ended = threading.Event()

        def read(connection: HTTPSConnection) -> None:
            connection.request("GET", f"/v1/{self.reads[0].path}", headers={"X-Vault-Token": self.reads[0].token})
            response = connection.getresponse()
            body = response.read()
            if response.status != 200:
                raise Failure(f"a read beside other work: {response.status} {body!r}")

        def keep_reading(connection: HTTPSConnection) -> float:
            with contextlib.closing(connection):
                costs = [self.cost(lambda: read(connection))]
                while not has_ended.wait(0.05):
                    costs.append(self.cost(lambda: read(connection)))
            return max(costs)

        with ThreadPoolExecutor(READERS) as pool:
            longest = pool.map(keep_reading, [self.node.connect() for _ in range(READERS)])
            try:
                work()
            finally:
                has_ended.set()
            return max(longest)

    def cost(self, work: Callable[[], object]) -> float:
        before = self.node.processor_seconds()
        work()
        return self.node.processor_seconds() - before

    def cost_of_text(self, fetch: Callable[[], str]) -> float:
        before = self.node.processor_seconds()
        self.received_bytes = len(fetch().encode())
        return self.node.processor_seconds() - before

    def cost_of_command(self, token: str, command: str) -> float:
        def of_commands() -> float:
            usage = resource.getrusage(resource.RUSAGE_CHILDREN)
            return usage.ru_utime + usage.ru_stime

        before = of_commands()
        of_server = self.cost_of_text(lambda: self.node.run(token, command))
        return of_server + of_commands() - before

    def cost_of_each(self, calls: list[Call]) -> float:
        """Includes the work that follows the responses."""
        return self.cost(lambda: (self.node.send_all(calls), self.node.await_quiet())) / len(calls)

    def row(self, name: str, measure: Callable[[], float], rounds: int | None = None) -> None:
        if not self.only.search(name):
            return

        results = []
        for _ in range(rounds or self.rounds):
            self.node.await_quiet()
            results.append(measure())
        self.print_row(name, results)

    def print_row(self, name: str, results: list[float]) -> None:
        times = "; ".join(f"{seconds * 1000:,.{2 if seconds < 0.01 else 0}f}" for seconds in results)
        memory = " | ".join(f"{self.node.mebibytes(field):,.0f}" for field in ("VmRSS", "VmHWM"))
        size = "" if self.received_bytes is None else f"{self.received_bytes / 1000:,.1f}"
        self.received_bytes = None
        print(f"| {name} | {times} | {size} | {memory} |", flush=True)

    def megabytes(self, folder: str) -> float:
        return sum(file.stat().st_size for file in (self.node.home / "data" / folder).iterdir()) / 1e6


if __name__ == "__main__":
    main()
