"""The server's judgement of a change: dry runs, refusals of harm, and harm that is accepted."""

from typing import Any

from rows import Job, Jobs, bulk, edit, edited_secret, own_row, repeat, secret, uri, variables
from servers import Node

KEY = "SERVICE0_PASSWORD"
VARIABLES = ("variables", 70, 700)


def emptied(path: str, size: int) -> dict[str, Any]:
    return edit(path, dict.fromkeys(variables(size), ""))


@own_row("outcome: dry run of an edit", "variables, all edited", 70, 700)
def _(node: Node, size: int) -> Jobs:
    return repeat(bulk(node, edit(edited_secret(node, size), variables(size)), dry_run=True))


@own_row("outcome: dry run of edits of several secrets", "secrets", 20, 200)
def _(node: Node, size: int) -> Jobs:
    edits = [edit(secret(node, variables(7)), variables(3)) for _ in range(size)]
    return repeat(bulk(node, *edits, dry_run=True))


@own_row("outcome: a write that changes nothing", *VARIABLES)
def _(node: Node, size: int) -> Jobs:
    data = variables(size)
    return repeat(bulk(node, edit(secret(node, data), data)))


@own_row("outcome: refuse harm", "variables, all emptied", 70, 700)
def _(node: Node, size: int) -> Jobs:
    operations = [emptied(secret(node, variables(size)), size)]
    return repeat(node.post("bulk", {"operations": operations}, "NEEDS_FORCE").refused(409))


@own_row("outcome: accept harm", "variables, all emptied", 70, 700, jobs_max=10)
def _(node: Node, size: int) -> Jobs:
    return lambda: bulk(node, emptied(secret(node, variables(size)), size), force=True)


@own_row("outcome: remove variables that nobody uses", *VARIABLES, jobs_max=10)
def _(node: Node, size: int) -> Jobs:
    def remove() -> Job:
        path = secret(node, variables(size + 1))
        return bulk(
            node, {"op": "edit", "uri": uri(path), "variables": dict.fromkeys(variables(size), {"remove": True})}
        )

    return remove


@own_row("command: set -dry-run", "variables", 10, 100, 1000, is_daily=True)
def _(node: Node, size: int) -> Jobs:
    return repeat(node.command(f"set -dry-run -secret=secret/{edited_secret(node, size)} {KEY}=another-value", KEY))
