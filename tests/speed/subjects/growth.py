"""The same requests on servers that hold ten times the secrets, tokens, entries, leases or audit records.

The team's rows have small servers, on which fixed costs hide how a task grows.
"""

import functools
import itertools
import json
from collections.abc import Callable
from typing import Any
from urllib.parse import urlencode

from compare import Failure
from people import entry, person
from rows import Job, Jobs, bulk, edit, own_row, policies, row, token, uri, variables
from servers import Node, Request
from subjects.databases import leases

KEY = "SERVICE0_PASSWORD"
SIZES = (100, 1000, 10_000)
READ = "secret/data/prod/app0"

# Makes a job for a node that holds this many.
type Task = Callable[[Node, int], Job]


def declare(
    unit: str,
    scene: Callable[[Node, int], object],
    shared: dict[str, Task],
    own: dict[str, Task],
    sizes: tuple[int, ...] = SIZES,
) -> None:
    """Vault has the shared tasks too."""
    for name, task in (shared | own).items():
        declared = row(f"growth, {unit}: {name}", unit, *sizes, has_vault=name in shared, scene=scene, jobs_max=5)
        declared(functools.partial(jobs_of, task))


def jobs_of(task: Task, node: Node, size: int) -> Jobs:
    return lambda: task(node, size)


def get(path: str, expect: str) -> Task:
    return lambda node, _: node.get(path, expect)


def post(path: str, body: dict[str, Any], expect: str) -> Task:
    return lambda node, _: node.post(path, body, expect)


def pages(path: str, expect: str, body: dict[str, Any] | None = None) -> Task:
    """Follows `next` to the end, since one page would not grow. One of the pages must have the text."""

    def walk(node: Node) -> None:
        after: dict[str, Any] = {}
        is_found = False
        while True:
            text = (node.post(path, body | after) if body else node.get(f"{path}?{urlencode(after)}", ""))()
            is_found |= expect.encode() in text
            page = json.loads(text)
            if not (following := page.get("data", page).get("next")):
                break
            after = {"after": following}
        if not is_found:
            raise Failure(f"no page of {path} has {expect}")

    return lambda node, _: functools.partial(walk, node)


def create(node: Node, path: str) -> Request:
    return node.post(f"secret/data/{path}", {"data": variables(7)}, '"version"')


def secrets(node: Node, size: int) -> None:
    node.fill(create(node, f"prod/app{number}") for number in range(size))
    node.fill(node.get(f"secret/data/prod/app{number}", KEY) for number in range(size))


def open_incident(node: Node, size: int) -> Job:
    path = f"other/{node.name()}"
    create(node, path)()
    return node.post("sys/incidents", {"secret": f"secret/{path}"}, KEY)


declare(
    "secrets",
    secrets,
    {
        "read one": get(READ, KEY),
        "create one": lambda node, _: create(node, f"other/{node.name()}"),
        "list": lambda node, size: node.listing("secret/metadata/prod", size),
        "back up": get("sys/storage/raft/snapshot", ""),
    },
    {
        "edit one": lambda node, _: bulk(node, edit("prod/app1", variables(1))),
        "scan": lambda node, size: node.get(
            "secret/metadata/?scan=true", lambda body: len(body["data"]["keys"]) >= size
        ),
        "search by key": pages("secrets/search", "", {"key": "NOWHERE"}),
        "report of stale ones": get("sys/reports/stale?limit=100000", "rows"),
        "report of reads": get("sys/reports/reads?limit=100000", "app99"),
        "open an incident": open_incident,
    },
)


def tokens(node: Node, size: int) -> None:
    create(node, "prod/app0")()
    node.fill([node.post("auth/token/create", {"policies": policies(node, 4)})] * size)


def new_token(node: Node) -> str:
    return str(token(node, policies(node, 4))["client_token"])


declare(
    "tokens",
    tokens,
    {
        "create one": lambda node, _: node.post("auth/token/create", {"policies": policies(node, 4)}, "client_token"),
        "first use of one": lambda node, _: node.get(READ, KEY, token=new_token(node)),
        "revoke one": lambda node, _: node.post("auth/token/revoke", {"token": new_token(node)}),
        "list accessors": lambda node, size: node.listing("auth/token/accessors", size),
    },
    {},
)


# The row `token: revoke with children` has Vault, which would take minutes for these sizes.
@own_row("growth, tokens: revoke with all children", "children", *SIZES, scene=tokens, jobs_max=1)
def _(node: Node, size: int) -> Jobs:
    def revoke() -> Job:
        parent = node.post("auth/token/create", {}).json()["auth"]["client_token"]
        node.fill([node.post("auth/token/create", {"policies": ["default"]}, "client_token", token=parent)] * size)
        return node.post("auth/token/revoke", {"token": parent})

    return revoke


@functools.cache
def entries(node: Node, size: int) -> str:
    """Gives ten entries to each of a tenth as many people. Returns the token of Ann, who has none."""
    create(node, "prod/app0")()
    lines = ["[people]", "olga = {}", *(f"person{number} = {{}}" for number in range(size // 10))]
    lines += ["[roles]", 'admin = ["olga"]', "[access]"]
    for number, paths in enumerate(itertools.batched(range(size), 10)):
        lines.append(f"person{number} = [{', '.join(f'{{ read = "secret/prod/app{path}" }}' for path in paths)}]")
    node.post("sys/team/apply", {"file": "\n".join([*lines, "[end]", ""])})()
    return person(node, "ann")


def allow_and_remove(node: Node, size: int) -> Job:
    given = entry("ann", "read", "secret/prod/app0")
    read = node.get(READ, KEY, token=entries(node, size))
    requests = [node.post("sys/access/allow", given), read, node.post("sys/access/remove", given)]
    return lambda: [request() for request in requests]


declare(
    "entries",
    entries,
    {},
    {
        "allow, read and remove": allow_and_remove,
        "list those of one person": get("sys/access/entries?who=person0", "app9"),
        "list all": pages("sys/access/entries", "person0"),
        "who can": post("policies/who-can", {"uri": uri("prod/app0")}, "person0"),
        "report of access": pages("sys/reports/access", "person0"),
    },
)


def about_a_lease(verb: str, expect: str) -> Task:
    return lambda node, size: node.post(f"sys/leases/{verb}", {"lease_id": leases(node, size)[1]}, expect)


def revoke_a_lease(node: Node, size: int) -> Job:
    lease = node.get(leases(node, size)[0], "password").json()["lease_id"]
    return node.post("sys/leases/revoke", {"lease_id": lease, "sync": True})


declare(
    "leases",
    leases,
    {
        "look up one": about_a_lease("lookup", "expire_time"),
        "renew one": about_a_lease("renew", "lease_duration"),
        "revoke one": revoke_a_lease,
        "list": lambda node, size: node.listing(f"sys/leases/lookup/{leases(node, size)[0]}", size),
        "create one": lambda node, size: node.get(leases(node, size)[0], "password"),
    },
    {},
)


def records(node: Node, size: int) -> None:
    create(node, "prod/app0")()
    node.fill([node.get(READ, KEY)] * size)


def fetch_all(node: Node, size: int) -> Job:
    def fetch() -> None:
        page: dict[str, Any] = {}
        found = 0
        while found < size:
            data = node.post("sys/audit-search", {"limit": 500} | page).data()
            found += len(data["records"])
            page = {"after": data["next"]}
            if not data["next"] and found < size:
                raise Failure(f"the audit log has only {found} records")

    return fetch


declare(
    "audit records",
    records,
    {},
    {
        "read a secret": get(READ, KEY),
        "the largest page": post("sys/audit-search", {"limit": 500}, '"record"'),
        "search all": pages("sys/audit-search", '"records":[]', {"subject": "nobody"}),
        "fetch all": fetch_all,
        "verify": lambda node, _: node.command("audit verify 0/data/audit", ""),
    },
    # The rows add records themselves, which would hide the growth from a shorter log.
    (1000, 10_000, 100_000),
)
