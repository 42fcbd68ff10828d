"""The team as a file."""

import itertools

from rows import Jobs, own_row, repeat
from servers import Node, Request

PEOPLE = ("people", 30, 300, 3000)


def text(size: int, folder: str = "prod", prefix: str = "") -> str:
    """Each person has an entry and is in a group of ten. For ten people there is also a machine with an entry."""
    people = [f"{prefix}person{number}" for number in range(size)]
    machines = [f"{prefix}machine{number}" for number in range(size // 10)]
    lines = ["[people]", "olga = {}", *(f"{name} = {{}}" for name in people)]
    lines += ["[machines]", *(f"{name} = {{}}" for name in machines)]
    lines += ["[roles]", 'admin = ["olga"]', "[groups]"]
    lines += [f"{group[0]}-group = {list(group)}" for group in itertools.batched(people, 10)]
    lines += ["[access]", *(f'{name} = [{{ read = "secret/{folder}/{name}" }}]' for name in people + machines)]
    return "\n".join([*lines, "[end]", ""])


def send(node: Node, verb: str, file: str, expect: str = "") -> Request:
    return node.post(f"sys/team/{verb}", {"file": file, "address": node.address}, expect)


def applied(node: Node, size: int) -> None:
    send(node, "apply", text(size), f"person{size - 1}")()


@own_row("team file: export", *PEOPLE, scene=applied, jobs_max=10)
def _(node: Node, size: int) -> Jobs:
    return repeat(node.get("sys/team", f"person{size - 1}"))


@own_row("team file: plan without a difference", *PEOPLE, scene=applied, jobs_max=10)
def _(node: Node, size: int) -> Jobs:
    return repeat(node.command(f"team apply -dry-run {node.file(text(size), '.toml')}", ""))


@own_row("team file: plan a new team", *PEOPLE, scene=applied, jobs_max=3)
def _(node: Node, size: int) -> Jobs:
    return repeat(send(node, "plan", text(size, prefix="new-"), f"new-person{size - 1}"))


@own_row("team file: apply one changed entry", *PEOPLE, scene=applied, jobs_max=3)
def _(node: Node, size: int) -> Jobs:
    def apply() -> Request:
        path = f"secret/prod/{node.name()}"
        return send(node, "apply", text(size).replace('secret/prod/person0"', f'{path}"'), path)

    return apply


@own_row("team file: apply a change of every entry", *PEOPLE, scene=applied, jobs_max=1)
def _(node: Node, size: int) -> Jobs:
    def apply() -> Request:
        folder = node.name()
        return send(node, "apply", text(size, folder), f"secret/{folder}/person{size - 1}")

    return apply


@own_row("team file: apply a new team", *PEOPLE, scene=applied, jobs_max=1)
def _(node: Node, size: int) -> Jobs:
    """The former people are disabled, and stay."""

    def apply() -> Request:
        prefix = f"{node.name()}-"
        return send(node, "apply", text(size, prefix=prefix), f"{prefix}person{size - 1}")

    return apply
