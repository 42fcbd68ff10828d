"""Rows of other subjects again, with inputs up to the limits of docs/reference/limits.md."""

from typing import Any

from rows import ROWS, empty, limit_row


def again(name: str, *sizes: int, **options: Any) -> None:
    [first] = (row for row in ROWS if row.name == name)
    kept = {"scene": first.scene, "floor": first.floor, "jobs_max": min(first.jobs_max, 3)}
    limit_row(name, first.unit, *sizes, **kept | options)(first.setup)


# A body has at most 65,536 strings, and a write at most 32 MiB.
for name in "read", "create", "write", "patch", "subkeys":
    again(f"kv2: {name}", 320, 3200, 32_000)
again("kv2: read a large value", 330, 3300, 33_000)
again("kv2: write a large value", 330, 3300, 33_000)

for name in "read", "edit one variable", "edit several variables", "edit and undo", "history", "names", "diff":
    again(f"native: {name}", 100, 1000, 10_000)
for name in "dry run of an edit", "refuse harm", "accept harm", "remove variables that nobody uses":
    again(f"outcome: {name}", 100, 1000, 10_000)
again("native: edit several secrets", 20, 200)
again("grant: issue a batch", 10, 100)
again("execute: HTTP", 104, 1040)
again("execute: SQL", 1000, 10_000, 100_000)

for name in "token: create", "token: first use", "kv2: read with a token of many policies":
    again(name, 10, 100, 1000, has_vault=True)
for name in "policy: write", "policy: write, then use", "policy: read":
    again(name, 100, 1000, 10_000, has_vault=True)
again("token: capabilities", 100, 1000, has_vault=True)
again("identity: create an entity", 6, 64, has_vault=True)
again("login: new JWT, RS256", 100, 1000, has_vault=True)
again("login: LDAP", 20, 200, 2000, has_vault=True)
# The larger token has nearly 16 KiB.
again("access token: first read", 90, 900)

for name in "encrypt a batch", "decrypt a batch", "rewrap a batch", "sign a batch, P-256":
    again(f"transit: {name}", 100, 1000, 10_000, has_vault=True)
again("transit: random", 13_107, 131_072, has_vault=True)
# The common name is the thousandth.
again("pki: sign, P-256 authority", 99, 999, has_vault=True)
again("agent: render a template and exit", 100, 1000, 10_000)

again("events: a write that streams report", 102, 1024, scene=empty)
for name in "create a group", "read a group", "change a group's members":
    again(f"identity: {name}", 100, 1000, 10_000)
for name in "read", "change one, then read", "explain", "who can":
    again(f"rules: {name}", 199, 1990, 19_900)
again("AuthZEN: evaluate a batch", 100, 1000)
# A page of a report has at most this many rows.
for name in "report of reads", "open an incident":
    again(f"growth, secrets: {name}", 10_000, 100_000)
# With their machines, 18,000 people have nearly the 20,000 entries that a server holds.
for name in "export", "plan without a difference", "apply a change of every entry":
    again(f"team file: {name}", 180, 1800, 18_000, jobs_max=1)
