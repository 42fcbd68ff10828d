"""Tasks whose input is all that a server holds: people and access, searches, reports, rotations, the console."""

import dataclasses
import functools
import itertools
from collections.abc import Callable
from typing import Any

from company.browser import Browser
from compare import Failure
from people import approve, entry, person
from rows import Jobs, bulk, edit, own_row, repeat, uri, variables
from servers import Node, Request

KEY = "SERVICE0_PASSWORD"
VARIABLES = 30
EDITS = 30
SECRETS = ("secrets", 100, 1000)
SECRET = "secret/prod/app0"


@dataclasses.dataclass
class Team:
    # Tokens of an administrator who may write everything, and of a person without access.
    administrator: str
    developer: str
    untouched: list[str]

    def take_secret(self) -> str:
        """Returns a secret that no job has changed yet."""
        if not self.untouched:
            raise Failure("so many rounds need more secrets than the team has")
        return self.untouched.pop()


@functools.cache
def team(node: Node, size: int) -> Team:
    """For ten secrets there are a person, a machine and two entries. Each secret has been read."""
    paths = [f"prod/app{number}" for number in range(size)]
    node.fill(node.post(f"secret/data/{path}", {"data": variables(VARIABLES)}) for path in paths)
    node.fill(node.get(f"secret/data/{path}", KEY) for path in paths)

    made = Team(person(node, "olga", admin=True), person(node, "ann"), paths)
    node.post("sys/access/allow", entry("olga", "write", "secret/"))()
    for number in range(size // 10):
        node.post("sys/people", {"name": f"person{number}", "groups": [f"group{number // 10}"]})()
        node.post("sys/machines", {"name": f"machine{number}", "address": node.address})()
        node.post("sys/access/allow", entry(f"machine{number}", "read", SECRET))()
        node.post("sys/access/allow", entry(f"person{number}", "write", f"secret/prod/app{number}"))()
    return made


def edited_team(node: Node, size: int) -> None:
    team(node, size)
    for _ in range(EDITS):
        edits = [edit(f"prod/app{number}", variables(1)) for number in range(size)]
        node.fill(bulk(node, *batch) for batch in itertools.batched(edits, 50))


def declare_request(name: str, path: str, body: dict[str, Any] | None, expect: str) -> None:
    @own_row(name, *SECRETS, scene=team)
    def _(node: Node, size: int) -> Jobs:
        method = "GET" if body is None else "POST"
        return repeat(node.request(method, path, body, expect, token=team(node, size).administrator))


declare_request("team: list people", "sys/people", None, "person0")
declare_request("team: list machines", "sys/machines", None, "machine0")
declare_request("team: list entries", "sys/access/entries", None, "machine0")
declare_request("team: who can", "policies/who-can", {"uri": uri("prod/app0")}, "machine0")
declare_request("search: by name", "secrets/search", {"name": "app99"}, "app99")
declare_request("search: by key", "secrets/search", {"key": "NOWHERE"}, '"next":null')
declare_request("search: scan", "secret/metadata/?scan=true", None, "app99")
for report in "stale", "unread", "reads", "rotations", "denied", "access":
    declare_request(f"report: {report}", f"sys/reports/{report}", None, "rows")
declare_request("report: exposure", "sys/reports/exposure?principal=olga", None, "rows")
declare_request("audit: newest records", "sys/audit-search", {}, '"record"')


@own_row("audit: search the whole log", *SECRETS, scene=team, jobs_max=3)
def _(node: Node, size: int) -> Jobs:
    def search() -> None:
        page: dict[str, Any] = {}
        while after := node.post("sys/audit-search", {"subject": "nobody"} | page, '"records":[]').data()["next"]:
            page = {"after": after}

    return repeat(search)


@own_row("backup", *SECRETS, scene=team)
def _(node: Node, size: int) -> Jobs:
    def download() -> None:
        if len(node.get("sys/storage/raft/snapshot", "")()) < size * VARIABLES * 16:
            raise Failure("the backup is smaller than the random values in it")

    return repeat(download)


def declare_page(name: str, link: str, expect: str, *fetched: str) -> None:
    @own_row(f"console: {name}", *SECRETS, scene=team, jobs_max=20)
    def _(node: Node, size: int) -> Jobs:
        browser = Browser(node.connection, team(node, size).administrator)

        def show() -> None:
            if expect not in browser.open(link, *fetched):
                raise Failure(f"{link} does not show {expect}")

        return repeat(show)


declare_page("Today", "today", "Today")
declare_page("a folder", "secrets?path=secret/prod/", "app0")
declare_page("a secret", f"secret?path={SECRET}", KEY, f"secret-names?path={SECRET}")
declare_page("an application", f"application?path={SECRET}", KEY, f"secret-names?path={SECRET}")
declare_page("environments", "environments?path=secret/", "app0")
declare_page("Search", "search?q=app99", "app99")
declare_page("Who can", f"who-can?path={SECRET}", "machine0")
declare_page("People", "people", "person0")
declare_page("Machines", "machines", "machine0")
declare_page("Access", "access", "machine0")
declare_page("access review", "access-review", "machine0")
declare_page("Policies", "policies", "default")
declare_page("Rotations", "rotations", "Rotations")
declare_page("Leases", "leases", "Leases")
declare_page("Approvals", "approvals", "Approvals")
declare_page("Incidents", "incidents", "Incidents")
declare_page("Reports", "reports", "Reports")
declare_page("Cluster", "cluster", "node0")


@own_row("console: Audit", *SECRETS, scene=team, jobs_max=20)
def _(node: Node, size: int) -> Jobs:
    administrator = team(node, size).administrator
    browser = Browser(node.connection, administrator)

    def show() -> None:
        # The page's header has her name too.
        if "olga" not in browser.open("audit").partition('<table class="audit-records">')[2]:
            raise Failure("the newest audit records do not name olga")

    def after_her_read() -> Callable[[], None]:
        node.get("secret/data/prod/app0", KEY, token=administrator)()
        return show

    return after_her_read


def declare_command(name: str, arguments: str, expect: str, *, is_daily: bool = False, status: int = 0) -> None:
    @own_row(f"command: {name}", *SECRETS, scene=team, is_daily=is_daily)
    def _(node: Node, size: int) -> Jobs:
        return repeat(node.command(arguments, expect, status=status, token=team(node, size).administrator))


declare_command("environments", "environments", "app0", is_daily=True)
declare_command("kv search", "kv search app99", "app99", is_daily=True)
declare_command("people list", "people list", "person0")
declare_command("access list", "access list", "machine0")
declare_command("access show", "access show person0", "app0")
declare_command("authz who-can", f"authz who-can {SECRET}", "machine0")
declare_command("audit search", f"audit search -secret={SECRET}", "app0")
# It warns that there is no backup.
declare_command("doctor", "doctor", "0 failures", status=1)


@own_row("team: allow and remove access", *SECRETS, scene=team)
def _(node: Node, size: int) -> Jobs:
    given = entry("ann", "read", SECRET)
    read = node.get("secret/data/prod/app0", KEY, token=team(node, size).developer)
    requests = [node.post("sys/access/allow", given), read, node.post("sys/access/remove", given)]
    return repeat(lambda: [request() for request in requests])


@own_row("team: add a person", *SECRETS, scene=team, jobs_max=3)
def _(node: Node, size: int) -> Jobs:
    return lambda: node.post("sys/people", {"name": node.name(), "groups": ["group0"]}, "invitation")


@own_row("team: add a machine", *SECRETS, scene=team, jobs_max=3)
def _(node: Node, size: int) -> Jobs:
    return lambda: node.post("sys/machines", {"name": node.name(), "address": node.address}, "secret_id")


@own_row("approvals: ask, show and approve", *SECRETS, scene=team, jobs_max=3)
def _(node: Node, size: int) -> Jobs:
    people = team(node, size)

    def ask(asker: str) -> None:
        wanted = {"uri": uri(people.take_secret()), "purpose": "timing", "reason": "a measurement"}
        approve(node, node.post("sys/access-requests", wanted, token=asker).data()["id"], people.administrator)

    # One person may ask only a few times.
    return lambda: functools.partial(ask, person(node, node.name()))


def start(node: Node, size: int) -> Request:
    settings = {"keys": [KEY], "generator": {"type": "password"}, "auto_promote": True}
    return node.post("rotations", {"uri": uri(team(node, size).take_secret())} | settings, '"rot_')


def declare_responses(kind: str, scene: Callable[[Node, int], object]) -> None:
    @own_row(f"rotation: start, {kind} secrets", *SECRETS, scene=scene, jobs_max=3)
    def _(node: Node, size: int) -> Jobs:
        return lambda: start(node, size)

    @own_row(f"rotation: first status with copies, {kind} secrets", *SECRETS, scene=scene, jobs_max=3)
    def _(node: Node, size: int) -> Jobs:
        return lambda: node.get(f"rotations/{start(node, size).json()['id']}?copies=true", '"rot_')

    @own_row(f"rotation: command `rotate start`, {kind} secrets", *SECRETS, scene=scene, jobs_max=3)
    def _(node: Node, size: int) -> Jobs:
        people = team(node, size)
        return lambda: node.command(f"rotate start secret/{people.take_secret()}#{KEY} -generate -promote", "current:")

    @own_row(f"incident: open, {kind} secrets", *SECRETS, scene=scene, jobs_max=3)
    def _(node: Node, size: int) -> Jobs:
        return lambda: node.post("sys/incidents", {"secret": f"secret/{team(node, size).take_secret()}"}, KEY)

    @own_row(f"incident: status, {kind} secrets", *SECRETS, scene=scene)
    def _(node: Node, size: int) -> Jobs:
        opened = node.post("sys/incidents", {"secret": f"secret/{team(node, size).take_secret()}"}).data()
        return repeat(node.get(f"sys/incidents/{opened['summary']['id']}", KEY))


declare_responses("unedited", team)
declare_responses("edited", edited_team)
