"""Starts the nodes that a row needs, and runs its jobs on them in rounds."""

import dataclasses
import statistics
import time
from contextlib import ExitStack
from pathlib import Path

from bystanders import Waits, beside
from results import Sample
from rows import Jobs, Row
from servers import Node


@dataclasses.dataclass
class Case:
    """One size of a row on one node."""

    node: Node
    jobs: Jobs
    jobs_per_round: int = 1
    # The longest time for which the node has stayed busy after a round's last response.
    aftermath_seconds: float = 0

    def calibrate(self, round_us: float, jobs_max: int) -> None:
        """Also connects, and fills the caches."""
        estimate_us = self.time_round()
        if estimate_us <= round_us:
            self.jobs_per_round = min(jobs_max, 3)
            estimate_us = self.time_round()
        self.jobs_per_round = max(1, min(jobs_max, round(round_us / estimate_us)))

    def time_round(self) -> float:
        """Returns the microseconds for each job, with the work that follows the responses."""
        prepared = [self.jobs() for _ in range(self.jobs_per_round)]
        self.node.await_quiet()

        before = self.node.used_us()
        for job in prepared:
            job()
        answered = time.monotonic()
        self.node.await_quiet()
        self.aftermath_seconds = max(self.aftermath_seconds, time.monotonic() - answered)
        return (self.node.used_us() - before) / len(prepared)

    def watch_round(self) -> Waits:
        """This round is not timed, because the other clients' requests would count."""
        prepared = [self.jobs() for _ in range(self.jobs_per_round)]
        self.node.await_quiet()

        with beside(self.node) as waits:
            for job in prepared:
                job()
            # The node is never quiet beside those clients, so the earlier rounds tell how long to go on.
            time.sleep(self.aftermath_seconds)
        return waits


class Table:
    def __init__(
        self, stack: ExitStack, builds: list[Path], vault: Path | None, rounds: int, round_ms: int, workers: int
    ) -> None:
        self.workers = workers
        self.builds = builds
        self.vault = vault
        self.rounds = rounds
        self.round_us = round_ms * 1000
        self.stack = stack
        self.shared: dict[Path, Node] = {}
        self.scene: object = None
        self.scene_stack = stack.enter_context(ExitStack())
        self.scene_nodes: dict[tuple[Path, int], Node] = {}

    def node(self, row: Row, binary: Path, size: int) -> Node:
        if row.scene is not self.scene:
            self.scene_stack.close()
            self.scene_nodes.clear()
            self.scene = row.scene

        if not row.scene:
            if binary not in self.shared:
                self.shared[binary] = Node(self.stack, binary, self.builds[0], self.workers)
            return self.shared[binary]

        if (binary, size) not in self.scene_nodes:
            node = Node(self.scene_stack, binary, self.builds[0], self.workers)
            row.scene(node, size)
            self.scene_nodes[binary, size] = node
        return self.scene_nodes[binary, size]

    def measure(self, row: Row) -> list[Sample]:
        with ExitStack() as stack:

            def case(binary: Path, size: int) -> Case:
                node = self.node(row, binary, size)
                stack.callback(node.end_row)
                return Case(node, row.setup(node, size))

            binaries = self.builds + ([self.vault] if self.vault and row.has_vault else [])
            cases = {(size, binary): case(binary, size) for size in row.sizes for binary in binaries}
            for each in cases.values():
                each.calibrate(self.round_us, row.jobs_max)
            # Servers and sizes take turns, so that other work on the machine disturbs them alike.
            turns = [{key: each.time_round() for key, each in cases.items()} for _ in range(self.rounds)]

            samples = []
            for size in row.sizes:
                times = [statistics.median(turn[size, binary] for turn in turns) for binary in binaries]
                waits = [cases[size, build].watch_round() for build in self.builds]
                vault = times.pop() if len(binaries) > len(self.builds) else None
                samples.append(Sample(size, times, waits, vault))
            return samples
