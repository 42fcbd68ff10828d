#!/usr/bin/env python3
"""Runs the operator's runbooks from their pages, on three nodes whose data is on a mounted volume.

After each, it checks the data, the cluster's health, a write and the backups. A run of all procedures also fails if a
page has a command that may change a cluster and was not run.

Needs root. All machines are namespaces that end with this script. FOLDER keeps their logs and the transcript.
"""

import argparse
import sys
import time
from pathlib import Path

from fixture import machines, runbook
from fixture.production import Production
from procedures import access, audit, keys, nodes, recovery

PROCEDURES = [*nodes.PROCEDURES, *recovery.PROCEDURES, *audit.PROCEDURES, *access.PROCEDURES, *keys.PROCEDURES]
# The sections that are no runbook for these nodes, with the reason.
NO_RUNBOOKS = {
    ("cluster.md", "With the local CA"): "another kind of installation",
    ("cluster.md", "Nodes that find each other"): "the settings of a new installation",
    ("cluster.md", "Addresses"): "only mentions a command",
    ("replicas.md", "Limit a mount to regions"): "examples of a setting",
    ("keys.md", "Choose a seal"): "the settings of a new installation",
    ("keys.md", "New shares"): "another kind of seal",
    ("keys.md", "Move to a key service"): "another kind of seal",
    ("keys.md", "Change the service's key"): "another kind of seal",
    ("keys.md", "Unseal with AWS KMS"): "another kind of seal",
    ("keys.md", "Unseal with Google Cloud or Azure"): "another kind of seal",
    ("keys.md", "Unseal with an HSM"): "another kind of seal",
}


def check_all_were_run() -> None:
    changes = runbook.changes()
    stale = NO_RUNBOOKS.keys() - {(page, heading) for page, heading, _ in changes}
    assert not stale, f"remove these from NO_RUNBOOKS: {stale}"

    missed = [command for command in sorted(changes - runbook.executed) if command[:2] not in NO_RUNBOOKS]
    if missed:
        sys.exit("\n".join(f"not run: {page}, {heading}: {line}" for page, heading, line in missed))
    sections = {command[:2] for command in runbook.executed}
    print(f"ran {len(runbook.executed)} commands of {len(sections)} sections")


def main() -> None:
    names = [procedure.__name__ for procedure in PROCEDURES]
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path)
    parser.add_argument("folder", type=Path, help="a new folder")
    parser.add_argument("names", nargs="*", choices=names, metavar="NAME", help=f"some of: {', '.join(names)}")
    arguments = parser.parse_args()
    machines.isolate()

    folder = arguments.folder.resolve()
    with machines.site(folder):
        team = Production(folder, arguments.binary.resolve(strict=True))
        team.build()
        team.check()
        for procedure in PROCEDURES:
            if not arguments.names or procedure.__name__ in arguments.names:
                began = time.monotonic()
                procedure(team)
                team.check()
                print(f"ok {procedure.__name__} ({time.monotonic() - began:.0f} s)", flush=True)

    if not arguments.names:
        check_all_were_run()


if __name__ == "__main__":
    main()
