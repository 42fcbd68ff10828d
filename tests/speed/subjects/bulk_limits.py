"""Requests to `bulk` that make the server do the most for the fewest bytes, up to its limits."""

from typing import Any

from rows import Job, Jobs, bulk, edit, encoded, limit_row, repeat, secret, uri, variables
from servers import Node

KEY = "SERVICE0_PASSWORD"
VARIABLES = ("variables", 10, 100, 1000)


def values(count: int, length: int) -> dict[str, str]:
    return {name: encoded(length * 3 // 4) for name in variables(count)}


def each(path: str, count: int, change: dict[str, Any]) -> dict[str, Any]:
    """Returns an edit that makes the same change to each variable."""
    return {"op": "edit", "uri": uri(path), "variables": dict.fromkeys(variables(count), change)}


def declare_undo(length: int, versions: int) -> None:
    @limit_row(f"undo values of {length:,} bytes by name, {versions} versions", *VARIABLES, jobs_max=1)
    def _(node: Node, size: int) -> Jobs:
        def undo() -> Job:
            path = secret(node, values(size, length))
            for _ in range(versions - 1):
                node.post(f"secret/data/{path}", {"data": values(size, length)})()
            return bulk(node, each(path, size, {"undo": True}))

        return undo


declare_undo(800, 2)
declare_undo(4000, 2)
declare_undo(800, 10)


@limit_row("generate values of 4,096 characters", *VARIABLES)
def _(node: Node, size: int) -> Jobs:
    return lambda: bulk(node, each(f"prod/{node.name()}", size, {"generate": {"length": 4096}}))


@limit_row("copy values of 900 bytes by name", *VARIABLES)
def _(node: Node, size: int) -> Jobs:
    source = {"uri": uri(secret(node, values(size, 900)))}
    return lambda: bulk(node, each(f"prod/{node.name()}", size, {"copy": source}))


@limit_row("move values of 900 bytes by name", *VARIABLES)
def _(node: Node, size: int) -> Jobs:
    def move() -> Job:
        source = {"uri": uri(secret(node, values(size, 900) | {"KEPT": "yes"}))}
        return bulk(node, each(f"prod/{node.name()}", size, {"move": source}))

    return move


def copies(node: Node, count: int, length: int) -> dict[str, Any]:
    source = {"uri": uri(secret(node, values(1, length))), "key": KEY}
    return each(f"prod/{node.name()}", count, {"copy": source})


@limit_row("copy 9 kB into each variable", *VARIABLES)
def _(node: Node, size: int) -> Jobs:
    return lambda: bulk(node, copies(node, size, 9000))


@limit_row("copy 900 kB into each variable, which is refused", "variables", 100, 1000)
def _(node: Node, size: int) -> Jobs:
    return repeat(node.post("bulk", {"operations": [copies(node, size, 900_000)]}, "PAYLOAD_TOO_LARGE"))


@limit_row("edit secrets of 60 kB", "secrets", 20, 200)
def _(node: Node, size: int) -> Jobs:
    paths = [secret(node, values(75, 800)) for _ in range(size)]
    return lambda: bulk(node, *(edit(path, variables(1)) for path in paths))


@limit_row("copy secrets of 60 kB", "secrets", 20, 200)
def _(node: Node, size: int) -> Jobs:
    copy = {"op": "copy", "from": uri(secret(node, values(75, 800)))}
    return lambda: bulk(node, *(copy | {"to": uri(f"prod/{node.name()}")} for _ in range(size)))


def declare_view(operation: str) -> None:
    @limit_row(f"{operation} of a secret of 60 kB, repeated", "operations", 20, 200)
    def _(node: Node, size: int) -> Jobs:
        return repeat(bulk(node, *[{"op": operation, "uri": uri(secret(node, values(75, 800), 10))}] * size))


declare_view("history")
declare_view("names")


@limit_row("start check of a large project", "variables of 1 kB", 48, 400, 4000)
def _(node: Node, size: int) -> Jobs:
    paths = [secret(node, values(size // 16, 1000)) for _ in range(16)]
    mappings = [{"name": f"APP{number}_", "secret": f"secret/{path}"} for number, path in enumerate(paths)]
    project = {"environment": "prod", "expand": True, "mappings": mappings}
    return lambda: bulk(node, edit(paths[0], variables(1)), projects=[project])
