#!/usr/bin/env python3
"""Compares three nodes of keyward with three nodes of Vault, all with TLS, HTTP/2 and an audit file, on this machine.

The clusters take turns under the load of clients/go/load, on this disk and again with delayed flushes.
"""

import argparse
import ctypes
import json
import os
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

from compare import ROOT, START_SECONDS, cache_folder, free_port, program

ROWS = "read:1:300,read:8:2000,read:64:6000,write:64:1500,connect:64:400,start:64:400"


class Row(NamedTuple):
    workload: str
    clients: int
    jobs: int


NODES = 3
# 20 seconds at the rate of steady.go.
STEADY = Row("steady", 30, 10_000)


class Round(NamedTuple):
    """Jobs per second, and microseconds of processor time for each."""

    rate: float
    nodes_us: float
    client_us: float


class Cluster:
    """Nodes and a client of them. The nodes stop when `stack` closes."""

    def __init__(self, stack: ExitStack, name: str, client: Path, wrapper: list[str]) -> None:
        self.name = name
        self.stack = stack
        self.client = client
        self.wrapper = wrapper
        self.home = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="compare-", dir=cache_folder())))
        self.variables = {"HOME": str(self.home), "PATH": os.environ["PATH"]}
        self.addresses: list[str] = []
        self.node_ports: list[int] = []
        self.pids: list[int] = []
        self.unseal_key = ""

    def start_node(self, command: str, port: int, join_token: str = "") -> None:
        (self.home / "input").write_text(join_token)
        with (self.home / "log").open("a") as log, (self.home / "input").open() as text:
            process = subprocess.Popen(
                self.wrapper + command.split(),
                cwd=self.home,
                env=self.variables,
                stdin=text,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )
        self.stack.callback(process.wait)
        self.stack.callback(os.killpg, process.pid, signal.SIGKILL)

        self.pids.append(process.pid)
        self.node_ports.append(port + 1)
        self.addresses.append(f"https://127.0.0.1:{port}")
        self.variables["KEYWARD_ADDR"] = self.addresses[0]
        self.wait_for(lambda: self.attempt(f"status -address={self.addresses[-1]}").stdout != "")

    def wait_for(self, condition: Callable[[], bool]) -> None:
        deadline = time.monotonic() + START_SECONDS
        while not condition():
            if time.monotonic() > deadline:
                sys.exit(f"the cluster did not form:\n{(self.home / 'log').read_text()}")
            time.sleep(0.2)

    def attempt(self, arguments: str) -> subprocess.CompletedProcess[str]:
        command = [str(self.client), *arguments.split()]
        return subprocess.run(command, cwd=self.home, env=self.variables, capture_output=True, text=True)

    def run(self, arguments: str) -> str:
        result = self.attempt(arguments)
        if result.returncode != 0:
            sys.exit(f"keyward {arguments} failed:\n{result.stderr}")
        return result.stdout.strip()

    def voters(self) -> int:
        servers = json.loads(self.run("read -format=json sys/storage/raft/configuration"))["data"]["config"]["servers"]
        return sum(server["voter"] for server in servers)

    def fill(self, load: Path) -> None:
        self.run("secrets enable -path=secret kv-v2")
        self.wait_for(lambda: self.voters() == NODES and self.attempt("kv put secret/ready a=b").returncode == 0)

        self.load = self.stack.enter_context(self.start_piped([str(load), *self.addresses]))
        self.stack.callback(self.load.kill)
        # The setup must not run beside a measurement of another cluster.
        self.measure(Row("read", 3, 3))

    def start_piped(self, command: list[str]) -> subprocess.Popen[str]:
        pipe = subprocess.PIPE
        return subprocess.Popen(command, cwd=self.home, env=self.variables, stdin=pipe, stdout=pipe, text=True)

    def measure(self, row: Row) -> Round:
        ask(self.load, *row)

        nodes_before = sum(map(processor_us, self.pids))
        client_before = processor_us(self.load.pid)
        rate = float(ask(self.load))
        nodes_us = sum(map(processor_us, self.pids)) - nodes_before
        client_us = processor_us(self.load.pid) - client_before
        return Round(rate, nodes_us / row.jobs, client_us / row.jobs)

    def measure_latencies(self) -> list[float]:
        """Returns the 99th percentiles of reads and of writes at a steady rate, in milliseconds."""
        ask(self.load, *STEADY)
        return [float(word) for word in ask(self.load).split()]

    def leader_mib(self) -> float:
        """The first node leads, since none fails."""
        pages = int(Path(f"/proc/{self.pids[0]}/statm").read_text().split()[1])
        return pages * os.sysconf("SC_PAGE_SIZE") / 2**20

    def count(self, row: Row) -> list[float]:
        """Returns the nodes' wake-ups, system calls, flushes and packets to each other, for one job."""
        ports = " || ".join(f"sport == {port} || dport == {port}" for port in self.node_ports)
        command = ["perf", "stat", "--field-separator=;", "--output=counts", "--pid", ",".join(map(str, self.pids))]
        # A thread that has gone to sleep must be woken. One that was only preempted has neither of these bits.
        command += ["--event=sched:sched_switch", "--filter=prev_state & 3"]
        command += ["--event=raw_syscalls:sys_enter,syscalls:sys_enter_fsync,syscalls:sys_enter_fdatasync"]
        command += ["--event=tcp:tcp_probe", f"--filter=data_len > 0 && ({ports})"]

        ask(self.load, *row)
        # perf counts while cat runs, and the echo shows that it has begun.
        with self.start_piped([*command, "cat"]) as perf:
            ask(perf)
            ask(self.load)

        lines = (self.home / "counts").read_text().splitlines()
        counts = [int(line.split(";")[0]) / row.jobs for line in lines if ";" in line]
        wake_ups, calls, fsyncs, fdatasyncs, packets = counts
        return [wake_ups, calls, fsyncs + fdatasyncs, packets]


def ask(process: subprocess.Popen[str], *words: object) -> str:
    """Sends a line, and returns the line that answers it."""
    assert process.stdin and process.stdout
    print(*words, file=process.stdin, flush=True)
    return process.stdout.readline() or sys.exit(f"{process.args!r} failed")


def processor_us(pid: int) -> float:
    """Returns the processor time of a process. /proc has it only in ticks, or without the threads that have ended."""
    clock = ctypes.c_int()
    if ctypes.CDLL(None).clock_getcpuclockid(pid, ctypes.byref(clock)) != 0:
        sys.exit(f"the process {pid} has ended")
    return time.clock_gettime(clock.value) * 1e6


def is_vault(binary: Path) -> bool:
    return subprocess.check_output([binary, "--version"]).startswith(b"Vault")


def start_keyward(cluster: Cluster, binary: Path, nodes: int, settings: str = "") -> None:
    (cluster.home / "keyward").symlink_to(binary)
    (cluster.home / "keyward.toml").write_text(settings)
    cluster.variables["KEYWARD_CACERT"] = "0/data/tls/ca.pem"
    for node in range(nodes):
        port = free_port()
        command = (
            f"./keyward server -config=keyward.toml --data {node}/data --listen 127.0.0.1:{port} --name node{node}"
        )
        if node == 0:
            cluster.start_node(command, port)
            cluster.variables["KEYWARD_TOKEN"] = cluster.run("operator init -field=root_token")
        else:
            cluster.start_node(f"{command} --join -", port, cluster.run("operator join-token"))


def start_vault(cluster: Cluster, binary: Path, nodes: int) -> None:
    (cluster.home / "vault").symlink_to(binary)
    request = (
        "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=vault -keyout key.pem "
        "-out cert.pem -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE"
    )
    subprocess.run(request.split(), cwd=cluster.home, check=True, capture_output=True)
    cluster.variables["KEYWARD_CACERT"] = "cert.pem"
    for node in range(nodes):
        port = free_port()
        (cluster.home / str(node)).mkdir()
        leader = [{"leader_api_addr": address, "leader_ca_cert_file": "cert.pem"} for address in cluster.addresses[:1]]
        listener = {"address": f"127.0.0.1:{port}", "tls_cert_file": "cert.pem", "tls_key_file": "key.pem"}
        config = {
            "storage": {"raft": {"path": str(node)} | ({"retry_join": leader} if leader else {})},
            "listener": {"tcp": listener},
            "api_addr": f"https://127.0.0.1:{port}",
            "cluster_addr": f"https://127.0.0.1:{port + 1}",
            "disable_mlock": True,
        }
        (cluster.home / f"{node}.json").write_text(json.dumps(config))
        cluster.start_node(f"./vault server -config={node}.json", port)
        if node == 0:
            keys = json.loads(cluster.run("operator init -key-shares=1 -key-threshold=1 -format=json"))
            cluster.variables["KEYWARD_TOKEN"] = keys["root_token"]
            [cluster.unseal_key] = keys["unseal_keys_b64"]
        unseal = f"sys/unseal key={cluster.unseal_key}"
        cluster.wait_for(lambda: cluster.attempt(f"write -address={cluster.addresses[-1]} {unseal}").returncode == 0)
        cluster.wait_for(lambda: cluster.attempt(f"read -address={cluster.addresses[-1]} sys/mounts").returncode == 0)
    device = {"type": "file", "options": {"file_path": str(cluster.home / "audit.log")}}
    (cluster.home / "audit.json").write_text(json.dumps(device))
    cluster.run("write sys/audit/file @audit.json")


def row_list(text: str) -> list[Row]:
    fields = (row.split(":") for row in text.split(","))
    return [Row(workload, int(clients), int(jobs)) for workload, clients, jobs in fields]


def print_cells(*cells: object) -> None:
    print("|", " | ".join(map(str, cells)), "|", flush=True)


def print_latencies(clusters: list[Cluster], rounds: int) -> None:
    print_cells("server", "p99 of reads, ms", "p99 of writes, ms", "leader's MiB")
    turns = [[cluster.measure_latencies() for cluster in clusters] for _ in range(rounds)]
    for cluster, own in zip(clusters, zip(*turns)):
        read_ms, write_ms = map(statistics.median, zip(*own))
        print_cells(cluster.name, f"{read_ms:.1f}", f"{write_ms:.1f}", f"{cluster.leader_mib():.0f}")
    print()


def print_times(clusters: list[Cluster], rows: list[Row], rounds: int) -> None:
    print(f"Each ratio is the advantage over {clusters[-1].name}.\n")
    print_cells("workload", "clients", "server", "per second", "ratio", "nodes' µs", "ratio", "range", "client's µs")
    for row in rows:
        # The first turn only fills the caches.
        turns = [[cluster.measure(row) for cluster in clusters] for _ in range(1 + rounds)][1:]
        results = list(zip(*turns))
        medians = [Round(*map(statistics.median, zip(*own))) for own in results]

        for cluster, own, median in zip(clusters, results, medians):
            times = [result.nodes_us for result in own]
            print_cells(
                row.workload,
                row.clients,
                cluster.name,
                f"{median.rate:,.0f}",
                f"{median.rate / medians[-1].rate:.2f}",
                f"{median.nodes_us:,.0f}",
                f"{medians[-1].nodes_us / median.nodes_us:.2f}",
                f"{min(times):,.0f} to {max(times):,.0f} µs",
                f"{median.client_us:,.0f}",
            )


def print_counts(clusters: list[Cluster], rows: list[Row]) -> None:
    """Counting slows the nodes, so it has a turn of its own."""
    print()
    print_cells("workload", "clients", "server", "wake-ups", "system calls", "flushes", "packets between nodes")
    for row in rows:
        for cluster in clusters:
            print_cells(row.workload, row.clients, cluster.name, *(f"{count:.2f}" for count in cluster.count(row)))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("keyward", type=program, help="a release build")
    parser.add_argument("others", type=program, nargs="*", help="further builds, or Vault; ratios refer to the last")
    parser.add_argument("--rows", type=row_list, default=ROWS, help="WORKLOAD:CLIENTS:JOBS,... (default: %(default)s)")
    parser.add_argument("--delays", default="0,2000", help="microseconds added to each flush (default: %(default)s)")
    parser.add_argument("--rounds", type=int, default=3, help="default: %(default)s")
    parser.add_argument("--steady", action="store_true", help="first measure latencies at 500 requests per second")
    parser.add_argument("--counts", action="store_true", help="also count events of the kernel; needs perf and root")
    arguments = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))

    load = cache_folder() / "load"
    subprocess.run(["go", "build", "-o", load, "./load"], cwd=ROOT / "tests/clients/go", check=True)

    for delay_us in map(int, arguments.delays.split(",")):
        print(f"\nFlushes take {delay_us} µs longer.", flush=True)
        wrapper = [sys.executable, str(ROOT / "tests/slow_flushes.py"), str(delay_us)] if delay_us else []
        with ExitStack() as stack:
            clusters = []
            for binary in [arguments.keyward, *arguments.others]:
                name, start = ("Vault", start_vault) if is_vault(binary) else (str(binary), start_keyward)
                cluster = Cluster(stack, name, arguments.keyward, wrapper)
                start(cluster, binary, NODES)
                cluster.fill(load)
                clusters.append(cluster)

            if arguments.steady:
                print_latencies(clusters, arguments.rounds)
            print_times(clusters, arguments.rows, arguments.rounds)
            if arguments.counts:
                print_counts(clusters, arguments.rows)


if __name__ == "__main__":
    main()
