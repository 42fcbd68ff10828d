"""The goals, a row's results against them, and the tables that show those."""

import dataclasses
import functools
import subprocess
from collections.abc import Callable
from pathlib import Path

from bystanders import Waits
from compare_vault import print_cells
from rows import Row

VAULT_SHARE = 1 / 3
FLOOR_FACTOR = 1.2
GROWTH_FACTOR = 1.2
DAILY_US = 50_000
READ_WAIT_US = 100_000
WRITE_WAIT_US = 1_000_000


@dataclasses.dataclass
class Sample:
    """The measurements of one size of a row, in microseconds. The lists have an item for each build of Keyward."""

    size: int
    times: list[float]
    waits: list[Waits]
    vault: float | None


@dataclasses.dataclass
class Line(Sample):
    row: str
    input: str
    floor: float | None
    # The factor from the row's previous size to this one, and for each build the factor between their times.
    input_growth: float | None
    growth: list[float]
    # For each build, its results divided by what each goal allows.
    excess: list[dict[str, float]]

    def worst(self, build: int, *goals: str) -> float:
        return max((factor for goal, factor in self.excess[build].items() if goal in goals), default=0)


def judge(row: Row, sample: Sample, smaller: Sample | None) -> Line:
    floor = signature_us(row.floor) if row.floor else None
    input_growth = sample.size / smaller.size if smaller else None
    growth = [time / before for time, before in zip(sample.times, smaller.times)] if smaller else []

    excess = []
    for build, (time, waits) in enumerate(zip(sample.times, sample.waits)):
        factors = {}
        if sample.vault and not row.is_exempt:
            if floor and floor > sample.vault * VAULT_SHARE:
                factors["floor"] = time / (floor * FLOOR_FACTOR)
            else:
                factors["Vault"] = time / (sample.vault * VAULT_SHARE)
        if input_growth:
            factors["growth"] = growth[build] / (input_growth * GROWTH_FACTOR)
        if row.is_daily:
            factors["daily"] = time / DAILY_US
        excess.append(factors | {"read": waits.read / READ_WAIT_US, "write": waits.write / WRITE_WAIT_US})

    return Line(
        **vars(sample),
        row=row.name,
        input=f"{sample.size:,} {row.unit}",
        floor=floor,
        input_growth=input_growth,
        growth=growth,
        excess=excess,
    )


@functools.cache
def signature_us(algorithm: str) -> float:
    command = ["openssl", "speed", "-mr", "-seconds", "1", algorithm]
    output = subprocess.run(command, check=True, capture_output=True, text=True).stderr
    # The first result counts the signatures: +R1:COUNT:BITS:SECONDS.
    fields = next(line for line in output.splitlines() if line.startswith("+R")).split(":")
    return float(fields[-1]) / int(fields[1]) * 1e6


def milliseconds(microseconds: float | None) -> str:
    if microseconds is None:
        return ""
    return f"{microseconds / 1000:,.{2 if microseconds < 10_000 else 0}f}"


def print_head(builds: list[Path]) -> None:
    older = [f"{build}, ms" for build in builds[1:]]
    figures = ["ms", *older, "Vault, ms", "times less", "floor, ms", "growth", "read waits, ms", "write waits, ms"]
    print_cells("row", "input", *figures, "misses, by a factor of")
    print("|---|---|" + "--:|" * len(figures) + "---|")


def print_line(line: Line) -> None:
    """A cell for growth or waits has the figures of all builds, in their order."""
    times = map(milliseconds, [*line.times, line.vault])
    advantage = f"{line.vault / line.times[0]:.1f}" if line.vault else ""
    growth = "; ".join(f"{factor:.1f}" for factor in line.growth)
    if line.input_growth:
        growth += f" for {line.input_growth:.0f}"
    reads = "; ".join(milliseconds(waits.read) for waits in line.waits)
    writes = "; ".join(milliseconds(waits.write) for waits in line.waits)
    misses = ", ".join(f"**{goal} {factor:.2f}**" for goal, factor in line.excess[0].items() if factor > 1)
    print_cells(line.row, line.input, *times, advantage, milliseconds(line.floor), growth, reads, writes, misses)


RANKINGS = {
    "worst rows": ("Vault", "floor", "daily"),
    "steepest growth": ("growth",),
    "longest waits of a read": ("read",),
    "longest waits of a write": ("write",),
}


def print_rankings(lines: list[Line], builds: list[Path], count: int) -> None:
    for number, build in enumerate(builds):
        for title, goals in RANKINGS.items():
            if worst := ranking(lines, lambda line: line.worst(number, *goals))[:count]:
                print(f"\nThe {title} of {build}:\n")
                print_head(builds)
                for line in worst:
                    print_line(line)


def ranking(lines: list[Line], excess: Callable[[Line], float]) -> list[Line]:
    """Each row that has such a goal appears once, with its worst size."""
    worst: dict[str, Line] = {}
    for line in sorted(filter(excess, lines), key=excess, reverse=True):
        worst.setdefault(line.row, line)
    return list(worst.values())
