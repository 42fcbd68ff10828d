#!/usr/bin/env python3
"""Compares the processor time that two release builds of keyward spend on a request.

Both run as durable servers and are loaded at the same moment, so other work on the machine disturbs them alike.
"""

import argparse
import functools
import json
import os
import shutil
import signal
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
BASELINE = (ROOT / "tests/older-releases.txt").read_text().splitlines()[-1].split()[0]
SPREAD_MAX = 0.03
KEYS = 1000
START_SECONDS = 60


class Failure(Exception):
    """A request or a command has failed, so its time would mean nothing."""


class Server:
    """An initialised server with secrets to read. It stops when `stack` closes."""

    def __init__(self, stack: ExitStack, binary: Path, cache: Path) -> None:
        # Not in /tmp, which may be in memory.
        home = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="compare-", dir=cache)))
        self.binary = binary
        self.variables = {"HOME": str(home)}
        address, log = f"127.0.0.1:{free_port()}", home / "log"
        with log.open("w") as output:
            command = [str(binary), "server", "--data", str(home / "data"), "--listen", address]
            self.process = subprocess.Popen(
                command, cwd=home, env=self.variables, stdin=subprocess.DEVNULL, stdout=output, stderr=output
            )
        stack.callback(self.process.wait)
        stack.callback(self.process.kill)

        deadline = time.monotonic() + START_SECONDS
        while " listens on " not in log.read_text():
            if self.process.poll() is not None or time.monotonic() > deadline:
                sys.exit(f"{binary} did not start:\n{log.read_text()}")
            time.sleep(0.05)
        self.variables |= {"KEYWARD_ADDR": f"https://{address}", "KEYWARD_CACERT": str(home / "data/tls/ca.pem")}
        self.variables["KEYWARD_TOKEN"] = self.run("operator init -field=root_token").strip()
        self.run("secrets enable -path=secret kv-v2")
        bench(self.variables, f"--populate={KEYS}")

    def run(self, arguments: str) -> str:
        result = subprocess.run([self.binary, *arguments.split()], env=self.variables, capture_output=True, text=True)
        if result.returncode != 0:
            sys.exit(f"keyward {arguments} failed:\n{result.stderr}")
        return result.stdout

    def measure(self, options: str) -> float:
        """Returns the microseconds of processor time per request in one round."""
        # Few callers keep the setup of logins short, so that the load begins on both servers together.
        output = bench(
            self.variables,
            f"--format=json --no-bare --populated --keys={KEYS} --callers=16 --threads=1 --rounds=1 --warm-up=0 "
            f"--server-pid={self.process.pid} {options}",
        )
        result = json.loads(output)["results"][0]["server"]
        if result["errors"] or not result["processor_us_per_request"]:
            sys.exit(f"requests failed or were too few with {options}: {result}")
        return float(result["processor_us_per_request"])


@functools.cache
def load_generator() -> str:
    """Returns the program in KEYWARD_BENCH, or else builds tests/bench."""
    return os.environ.get("KEYWARD_BENCH") or build("-p keyward-bench")


def build(target: str) -> str:
    """Returns the path of a release build of the program that these arguments of cargo select."""
    command = f"cargo build --release --locked {target} --message-format=json-render-diagnostics"
    messages = map(json.loads, subprocess.check_output(command.split(), cwd=ROOT, text=True).splitlines())
    return str(next(message["executable"] for message in messages if message.get("executable")))


def bench(variables: dict[str, str], arguments: str) -> str:
    """Runs the load generator against the server that `variables` name."""
    result = subprocess.run([load_generator(), *arguments.split()], env=variables, capture_output=True, text=True)
    if result.returncode != 0:
        sys.exit(f"keyward-bench {arguments} failed:\n{result.stderr}")
    return result.stdout


def free_port() -> int:
    """Returns a port for the API. The next one, for other nodes, is free too."""
    while True:
        with socket.create_server(("127.0.0.1", 0)) as api:
            port: int = api.getsockname()[1]
            try:
                socket.create_server(("127.0.0.1", port + 1)).close()
            except OSError:
                continue
            return port


def cache_folder() -> Path:
    script = '. .ci/cache.sh && mkdir -p "$KEYWARD_CACHE" && printf %s "$KEYWARD_CACHE"'
    return Path(subprocess.check_output(["bash", "-c", script], cwd=ROOT, text=True))


def baseline(cache: Path) -> Path:
    """Returns the kept release build of BASELINE, which is built from the history if it is missing."""
    binary = cache / "baseline" / BASELINE / "keyward"
    if not binary.exists():
        print(f"building {binary}", file=sys.stderr)
        binary.parent.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=binary.parent) as work:
            archive = subprocess.check_output(["git", "archive", BASELINE], cwd=ROOT)
            subprocess.run(["tar", "-x"], input=archive, cwd=work, check=True)
            variables = os.environ | dict.fromkeys(["CARGO_TARGET_DIR", "CARGO_BUILD_BUILD_DIR"], f"{work}/target")
            subprocess.run("cargo build --release --locked -p keyward-cli".split(), cwd=work, env=variables, check=True)
            Path(work, "target/release/keyward").rename(binary)
    return binary


def program(name: str) -> Path:
    path = shutil.which(name)
    if path is None:
        raise argparse.ArgumentTypeError(f"{name} is not a program")
    return Path(path).resolve()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("old", nargs="?", type=program, help=f"default: a build of {BASELINE}, made on first use")
    parser.add_argument("new", type=program)
    parser.add_argument(
        "--workload", default="read,write,approle,jwt-batch", help="of `keyward-bench` (default: %(default)s)"
    )
    parser.add_argument("--connections", type=int, default=64, help="to each server (default: %(default)s)")
    parser.add_argument("--rounds", type=int, default=5, help="default: %(default)s")
    parser.add_argument("--duration", type=float, default=3, help="seconds per round (default: %(default)s)")
    arguments = parser.parse_args()
    if arguments.rounds < 2:
        parser.error("a spread needs at least two rounds")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))

    cache = cache_folder()
    binaries = [arguments.old or baseline(cache), arguments.new]
    with ExitStack() as stack, ThreadPoolExecutor(2) as pool:
        servers = [Server(stack, binary, cache) for binary in binaries]
        print(f"{'workload':16} {'old µs':>8} {'new µs':>8} {'new/old':>8} {'spread':>8}  rounds", flush=True)
        for workload in arguments.workload.split(","):
            options = f"--workload={workload} --connections={arguments.connections} --duration={arguments.duration}"
            # The first round warms up.
            _, *rounds = (list(pool.map(Server.measure, servers, [options] * 2)) for _ in range(arguments.rounds + 1))
            ratios = [new / old for old, new in rounds]
            old, new, ratio = map(statistics.median, [*zip(*rounds), ratios])
            spread = (max(ratios) - min(ratios)) / ratio
            each = " ".join(f"{value:.3f}" for value in ratios)
            print(f"{workload:16} {old:8.2f} {new:8.2f} {ratio:8.3f} {spread:8.1%}  {each}", flush=True)
            if spread > SPREAD_MAX:
                print(f"  the rounds disagree by over {SPREAD_MAX:.0%}: use a quieter machine or a longer --duration")


if __name__ == "__main__":
    main()
