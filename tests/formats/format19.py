"""The objects that format 19 adds to those of format18.py."""

from features import Sample


def fill(s: Sample) -> None:
    team(s)


def team(s: Sample) -> None:
    """The entity records that `machine add` made it."""
    s.post("sys/machines", {"name": "sampled"})
    s.check("sys/machines/sampled")
