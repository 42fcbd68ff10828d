"""A project's start: the server's check that a change does not stop it, and the offline copy."""

import secrets
import socket
from collections.abc import Callable
from pathlib import Path
from typing import Any

from people import entry
from rows import Jobs, bulk, edit, folder, own_row, repeat, secret, variables
from servers import Node

KEY = "SERVICE0_PASSWORD"
VARIABLES = ("variables", 10, 100, 1000)


def project(paths: list[str], environment: str = "prod") -> dict[str, Any]:
    mappings = [{"name": f"APP{number}", "secret": f"secret/{path}", "key": KEY} for number, path in enumerate(paths)]
    return {"environment": environment, "expand": True, "mappings": mappings}


@own_row("start check: an edit", "secrets of the project", 6, 64)
def _(node: Node, size: int) -> Jobs:
    path = secret(node, variables(7))
    checked = project([path, *(f"{folder(node, 200)}/app{number}" for number in range(size - 1))])
    return lambda: bulk(node, edit(path, variables(1)), projects=[checked])


@own_row("start check: an edit for many environments", "projects of 64 secrets", 2, 16, jobs_max=5)
def _(node: Node, size: int) -> Jobs:
    """There are four operations, so that the largest size is also the limit of checks."""
    edited = [secret(node, variables(7)) for _ in range(4)]
    paths = edited + [f"{folder(node, 200)}/app{number}" for number in range(60)]
    projects = [project(paths, f"stage{number}") for number in range(size)]
    return lambda: bulk(node, *(edit(path, variables(1)) for path in edited), projects=projects)


def project_folder(node: Node, size: int) -> Path:
    """The project has a secret with this many variables, and refers to the first."""
    home = node.home / node.name()
    home.mkdir()
    (home / "keyward.env").write_text(f"*=secret/{secret(node, variables(size))}\nURL:=db://web:${{{KEY}}}@db\n")
    return home


@own_row("start check: command `set` in a project", *VARIABLES, is_daily=True)
def _(node: Node, size: int) -> Jobs:
    home = project_folder(node, size)
    return lambda: node.command(f"set {KEY}={secrets.token_hex(16)}", f"changed {KEY}", folder=home)


@own_row("start check: command `unset` is refused", *VARIABLES, is_daily=True)
def _(node: Node, size: int) -> Jobs:
    return repeat(node.command(f"unset {KEY}", "breaks", status=1, folder=project_folder(node, size)))


class Machine:
    """A machine that may keep a copy of one secret. Nothing listens at its second address."""

    def __init__(self, node: Node, size: int) -> None:
        self.node = node
        self.data = variables(size)
        self.path = secret(node, self.data)
        name = node.name()
        made = node.post("sys/machines", {"name": name, "address": node.address}).data()
        node.post("sys/access/allow", entry(name, "read", f"secret/{self.path}") | {"offline": "7d"})()

        closed = node.stack.enter_context(socket.socket())
        closed.bind(("127.0.0.1", 0))
        self.nowhere = f"https://127.0.0.1:{closed.getsockname()[1]}"
        self.login = {"KEYWARD_ROLE_ID": made["role_id"], "KEYWARD_SECRET_ID": made["secret_id"]}

    def run(self, copies: str, *, is_online: bool = True) -> Callable[[], bytes]:
        addresses = f"{self.node.address},{self.nowhere}" if is_online else self.nowhere
        settings = self.login | {"KEYWARD_ADDR": addresses, "KEYWARD_OFFLINE_DIR": str(self.node.home / copies)}
        arguments = f"run -env *=secret/{self.path} -- printenv {KEY}"
        return self.node.command(arguments, self.data[KEY], token="", variables=settings)

    def stored_copy(self) -> str:
        """Returns a folder with a copy that works."""
        copies = self.node.name()
        self.run(copies)()
        self.run(copies, is_online=False)()
        return copies


@own_row("offline copy: a run that stores the first", *VARIABLES, is_daily=True, jobs_max=5)
def _(node: Node, size: int) -> Jobs:
    machine = Machine(node, size)
    machine.stored_copy()
    return lambda: machine.run(node.name())


@own_row("offline copy: a run that keeps it", *VARIABLES, is_daily=True)
def _(node: Node, size: int) -> Jobs:
    machine = Machine(node, size)
    return repeat(machine.run(machine.stored_copy()))


@own_row("offline copy: a run without the server", *VARIABLES, is_daily=True, jobs_max=1)
def _(node: Node, size: int) -> Jobs:
    machine = Machine(node, size)
    return repeat(machine.run(machine.stored_copy(), is_online=False))
