#!/usr/bin/env python3
"""Times every feature on a small and a large input, and marks the rows that miss a goal. Needs Linux.

Each server is one durable node with TLS and an audit file, and has one client on a kept connection.
A time is the processor time of the server, and of the command, agent or library if the row has one.
A wait is the longest that another client had to wait for a read or a write while the row ran.
"""

import argparse
import dataclasses
import importlib
import json
import os
import re
import resource
import signal
import subprocess
import sys
from contextlib import ExitStack
from http.client import HTTPException
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.append(str(Path(__file__).resolve().parent.parent))
from compare import Failure, program  # noqa: E402
from compare_vault import is_vault, print_cells  # noqa: E402
from results import Line, judge, print_head, print_line, print_rankings  # noqa: E402
from rounds import Table  # noqa: E402
from rows import ROWS  # noqa: E402

SUBJECTS = """
    kv keys access logins providers factors certificates acme databases aws native outcomes calls commands projects
    libraries team team_file approvals moves growth larger bulk_limits limits collections
""".split()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("keyward", type=program, help="a release build")
    parser.add_argument("others", type=program, nargs="*", help="older builds, or Vault")
    parser.add_argument("--only", default="", metavar="TEXT", help="a regular expression for the names of rows")
    parser.add_argument("--smallest", action="store_true", help="only the smallest input, to try a row")
    parser.add_argument("--json", type=Path, metavar="FILE", help="also writes the results there")
    parser.add_argument("--rounds", type=int, default=3, help="default: %(default)s")
    parser.add_argument("--round-ms", type=int, default=50, help="processor time of a round (default: %(default)s)")
    parser.add_argument("--workers", type=int, default=0, help="of Keyward (default: one for each core)")
    parser.add_argument("--worst", type=int, default=10, help="rows in each ranking (default: %(default)s)")
    arguments = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    # Some rows keep more connections open than the usual soft limit allows.
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))

    for subject in SUBJECTS:
        importlib.import_module(f"subjects.{subject}")
    rows = [row for row in ROWS if re.search(arguments.only, row.name, re.IGNORECASE)]
    if not rows or arguments.rounds < 1:
        parser.error("this needs at least one row and one round")
    if arguments.smallest:
        rows = [dataclasses.replace(row, sizes=row.sizes[:1]) for row in rows]
    vault = next(filter(is_vault, arguments.others), None)
    if vault:
        # Some rows migrate from it.
        os.environ["KEYWARD_VAULT"] = str(vault)
    builds = [arguments.keyward, *(binary for binary in arguments.others if binary != vault)]

    lines: list[Line] = []
    failures: dict[str, str] = {}
    print_head(builds)
    with ExitStack() as stack:
        table = Table(stack, builds, vault, arguments.rounds, arguments.round_ms, arguments.workers)
        for row in rows:
            try:
                samples = table.measure(row)
                measured = [judge(row, sample, smaller) for sample, smaller in zip(samples, [None, *samples])]
            except (Failure, HTTPException, OSError, LookupError, ValueError, subprocess.SubprocessError) as error:
                failures[row.name] = f"{type(error).__name__}: {error}"
                print_cells(row.name, "**failed**")
                print(f"{row.name}: {failures[row.name]}", file=sys.stderr)
                continue
            lines += measured
            for line in measured:
                print_line(line)

    print_rankings(lines, builds, arguments.worst)
    if arguments.json:
        results = {
            "builds": list(map(str, builds)),
            "lines": list(map(dataclasses.asdict, lines)),
            "failures": failures,
        }
        arguments.json.write_text(json.dumps(results, indent=1))
    if failures:
        sys.exit(f"these rows failed: {'; '.join(failures)}")


if __name__ == "__main__":
    main()
