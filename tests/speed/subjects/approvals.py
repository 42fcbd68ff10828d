"""Requests that need a second person: break-glass, borrowed access, and changes while approvals are on."""

import dataclasses
import functools
import json
import re

from people import approve, entry, person
from rows import Job, Jobs, own_row, policy_text, repeat, secret, uri, variables
from servers import Node

KEY = "SERVICE0_PASSWORD"


@dataclasses.dataclass
class Administrators:
    olga: str
    omar: str


@functools.cache
def administrators(node: Node, size: int) -> Administrators:
    """Everybody may break the glass below `secret/prod/`."""
    made = Administrators(person(node, "olga", admin=True), person(node, "omar", admin=True))
    for name in "olga", "omar":
        node.post("sys/access/allow", entry(name, "write", "secret/"))()

    rule = {"effect": "allow", "principal": "policy:default", "actions": ["secrets:read-break-glass"]}
    change = {"name": "on-call", "text": json.dumps(rule | {"resources": ["secret/prod/*"]})}
    draft = node.post("policies/drafts", {"changes": [change]}).json()
    node.post(f"policies/drafts/{draft['id']}/activate", {"force": True}, "pv_")()
    return made


@own_row("break-glass: ask, approve, read, close and review", "secrets", 1, 10, scene=administrators, jobs_max=3)
def _(node: Node, size: int) -> Jobs:
    approvers = dataclasses.astuple(administrators(node, size))

    def emergency() -> Job:
        ann = person(node, node.name())
        uris = [uri(secret(node, variables(7))) for _ in range(size)]

        def go_through() -> None:
            asked = {"uris": uris, "reason": "a measurement", "ticket": "INC-1"}
            access = node.post("break-glass", asked, token=ann).json()["id"]
            # More than three secrets need two approvals.
            if size > 3:
                approve(node, access, approvers[1], "pending")
            approve(node, access, approvers[0], "active")
            for each in uris:
                node.post("secrets/read", {"uri": each}, KEY, token=ann, headers={"Keyward-Break-Glass": access})()
            node.post(f"break-glass/{access}/close", {}, "closed", token=ann)()
            node.post(f"break-glass/{access}/review", {"outcome": "justified", "notes": "timed"}, "reviewed")()

        return go_through

    return emergency


@own_row("approvals: borrow access, approve and read", "secrets", 1, 10, scene=administrators, jobs_max=3)
def _(node: Node, size: int) -> Jobs:
    def loan() -> Job:
        ann = person(node, node.name())
        paths = [secret(node, variables(7)) for _ in range(size)]

        def borrow() -> None:
            asked = {"level": "read", "path": "secret/prod/", "until": "1h", "reason": "a measurement"}
            request = node.post("sys/access/borrow", asked, token=ann).data()["id"]
            approve(node, request, administrators(node, size).olga, request)
            for path in paths:
                node.get(f"secret/data/{path}", KEY, token=ann)()

        return borrow

    return loan


def propose(node: Node, path: str, body: object) -> str:
    """Returns the id of the request that waits for an approval."""
    refusal = node.post(path, body, "ch_").refused(403)()
    return str(re.findall(r"ch_\w+", refusal.decode())[0])


@functools.cache
def approvals_on(node: Node, size: int) -> str:
    """Leaves this many requests open. Olga's token takes the root token's place, and Omar's is returned."""
    people = administrators(node, size)
    person(node, "ann")
    node.post("auth/token/revoke-self", {})()
    node.root = people.olga
    node.post("sys/approvals/config", {"approvals": 1, "require_mfa": False, "force": True})()
    for number in range(size):
        propose(node, f"sys/policies/acl/waiting{number}", {"policy": policy_text(5)})
    return people.omar


# One person may have 200.
OPEN = ("open requests", 19, 190)


@own_row("approvals: list the inbox", *OPEN, scene=approvals_on)
def _(node: Node, size: int) -> Jobs:
    return repeat(node.get("sys/approvals", "ch_", token=approvals_on(node, size)))


@own_row("approvals: propose, approve and make a change", *OPEN, scene=approvals_on, jobs_max=5)
def _(node: Node, size: int) -> Jobs:
    def change() -> None:
        path = f"sys/policies/acl/{node.name()}"
        body = {"policy": policy_text(5)}
        approve(node, propose(node, path, body), approvals_on(node, size))
        node.post(path, body)()

    return repeat(change)


@own_row("approvals: propose and approve an entry", *OPEN, scene=approvals_on, jobs_max=5)
def _(node: Node, size: int) -> Jobs:
    def allow() -> None:
        draft = node.post("sys/access/allow", entry("ann", "read", f"secret/prod/{node.name()}")).data()["pending"]
        approve(node, draft, approvals_on(node, size), "applied")

    return repeat(allow)
