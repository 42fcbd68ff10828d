"""Holds this release to the promise of CONTRIBUTING.md, as previous.toml describes. `.ci/compatibility` calls it.

    previous.py check                        each break has its row in the changelog
    previous.py run SOURCE [PART-OF-A-NAME…]  and nothing else fails in SOURCE, an unpacked copy of the previous release
"""

import re
import subprocess
import sys
import tomllib
from pathlib import Path

HERE = Path(__file__).resolve().parent
KINDS = [{"page", "old", "new"}, {"scenario"}, {"test", "fails_with"}]


def main(command: str, source: str = "", *parts: str) -> list[str]:
    listed = tomllib.loads((HERE / "previous.toml").read_text())
    breaks = listed.get("break", [])
    problems = check_rows(breaks, (HERE.parents[1] / "CHANGELOG.md").read_text())
    if problems or command == "check":
        return problems

    problems = upgrade_manual(breaks, Path(source))
    tests = [test for test in listed["tests"] if not parts or any(part in test for part in parts)]
    if not tests:
        problems.append("no test of previous.toml has such a name")
    return problems or judge(breaks, run(tests, Path(source)))


def check_rows(breaks: list[dict], changelog: str) -> list[str]:
    """Each break quotes the first cell of one row in the changelog's first section. A table's heading is no row."""
    cells = re.findall(r"^\| (.*?) \|.*\n(?!\|-)", changelog.split("\n## ")[1], re.MULTILINE)
    problems = []
    for entry in breaks:
        if not entry.get("row") or entry.keys() - {"row"} not in KINDS:
            problems.append(f"this break lacks a key, or has an unknown one: {entry}")
        elif (count := sum(entry["row"] in cell for cell in cells)) != 1:
            problems.append(f"{count} rows of the changelog, and not one, have this in their first cell: {entry['row']}")
    return problems


def upgrade_manual(breaks: list[dict], source: Path) -> list[str]:
    problems = []
    for entry in (entry for entry in breaks if "page" in entry):
        page = source / entry["page"]
        text = page.read_text()
        if entry["old"] not in text:
            problems.append(f"the release's {entry['page']} does not contain: {entry['old']}")
        page.write_text(text.replace(entry["old"], entry["new"]))
    return problems


def run(tests: list[str], source: Path) -> str:
    """Shows and returns the output of the release's test.sh."""
    suites = [word for suite in sorted({test.split()[0] for test in tests}) for word in ("--test", suite)]
    lines = []
    with subprocess.Popen(["./test.sh", *suites, *tests], cwd=source, stdout=subprocess.PIPE, errors="replace") as process:
        for line in process.stdout or ():
            print(line, end="", flush=True)
            lines.append(line)
    return "".join(lines)


def judge(breaks: list[dict], log: str) -> list[str]:
    """Names each failure that no break explains, and each break that did not happen."""
    results = re.findall(r"^ *\d+:\d\d +\d+/(\d+) (ok|FAILED|skipped) +[\d.]+ s  (.+)$", log, re.MULTILINE)
    if not results or len(results) != int(results[0][0]):
        return ["the tests did not run to their end"]

    outputs = dict(re.findall(r"^---- (\S+ \S+): (.*?)\n----$", log, re.MULTILINE | re.DOTALL))
    scenarios = {entry["scenario"] for entry in breaks if "scenario" in entry}
    problems, broken = [], set()
    for _, verdict, test in results:
        output = outputs.get(test, "")
        expected = [entry["fails_with"] for entry in breaks if entry.get("test") == test]
        # The scenarios of a test all run, and its last message names those that failed.
        if failed := re.search(r"to repeat, set KEYWARD_SCENARIO=([\w,]+)", output):
            names = set(failed[1].split(","))
            broken |= names
            problems += [f"{test}: no break lists the scenario {name}" for name in sorted(names - scenarios)]
        elif verdict == "skipped":
            problems.append(f"{test} was skipped")
        elif verdict == "FAILED" and not any(text in output for text in expected):
            problems.append(f"{test} failed, and no break lists this failure")
        elif verdict == "ok" and expected:
            problems.append(f"{test} passed: remove its break")

    if any(test.startswith("sdk ") for *_, test in results):
        problems += [f"the scenario {name} passed: remove its break" for name in sorted(scenarios - broken)]
    return problems


if __name__ == "__main__":
    if found := main(*sys.argv[1:]):
        sys.exit("\n".join(["", *found, "See tests/README.md#compatibility."]))
    print("each deliberate break has its row in the changelog" + (", and nothing else broke" if sys.argv[1] == "run" else ""))
