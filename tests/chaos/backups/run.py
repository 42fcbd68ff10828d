#!/usr/bin/env python3
"""Checks that backups restore whenever their verdict is ok, and that no alarm outlasts its cause.

A seed decides the destination, the number of nodes and the faults of a history, but not their timing.
"""

import argparse
import contextlib
import shutil
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from random import Random

import faults
import nodes
import stores
from history import History


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path)
    parser.add_argument("folder", type=Path, help="a new directory, which keeps the files of failed histories")
    parser.add_argument("--seed", type=int, default=0, help="the seed of the first history")
    parser.add_argument("--histories", type=int, default=100)
    parser.add_argument("--faults", type=int, default=3, help="the faults in each history")
    parser.add_argument("--jobs", type=int, default=4)
    parser.add_argument("--minio", help="the program, for histories with an odd seed")
    parser.add_argument("--older", type=Path, help="an earlier release, with which every third history begins")
    parser.add_argument("--host", default="127.0.0.94", help="the loopback address of the servers")
    arguments = parser.parse_args()

    arguments.folder.mkdir()
    seeds = range(arguments.seed, arguments.seed + arguments.histories)
    minio = contextlib.nullcontext()
    if arguments.minio:
        minio = stores.minio(arguments.minio, arguments.folder, arguments.host)

    with minio as endpoint, nodes.faketime() as faketime, ThreadPoolExecutor(arguments.jobs) as pool:
        passed = sum(pool.map(lambda seed: run(seed, arguments, endpoint, faketime), seeds))

    print(f"{passed} of {len(seeds)} histories passed")
    sys.exit(passed != len(seeds))


def run(seed, arguments, endpoint, faketime):
    folder = arguments.folder.resolve() / str(seed)
    folder.mkdir()
    store = stores.Bucket(endpoint, f"seed-{seed}") if endpoint and seed % 2 else stores.Directory(folder)

    size = 3 if seed % 5 == 4 else 1
    first_port = 20_000 + seed % 1000 * 8
    addresses = [f"{arguments.host}:{first_port + 2 * number}" for number in range(size + 1)]
    upgrades = arguments.older and seed % 3 == 0
    binary = arguments.older if upgrades else arguments.binary
    history = History(folder, addresses, binary.resolve(), store, faketime)

    random = Random(seed)
    title = f"seed {seed} ({type(store).__name__.lower()}, nodes: {size})"
    try:
        with history.running():
            if upgrades:
                title += " upgrade"
                history.upgrade(arguments.binary.resolve())

            for fault in faults.choose(seed, random, history, arguments.faults):
                title += f" {fault.__name__}"
                fault(history, random)
                history.await_ok()
                history.compare()
    except Exception as error:
        print(f"FAILED  {title}\n        {type(error).__name__}: {error}", flush=True)
        return False

    print(f"ok      {title}; restores: {history.restores}", flush=True)
    shutil.rmtree(folder)
    return True


if __name__ == "__main__":
    main()
