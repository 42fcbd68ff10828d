"""Requests at those limits of docs/reference/limits.md that no other row reaches with a larger input."""

import functools
import itertools
import json
import secrets
from typing import Any

from mocks import serve
from rows import Job, Jobs, empty, folder, labels, limit_row, policies, repeat, secret, token, uri, variables
from servers import Node

KEY = "SERVICE0_PASSWORD"


@limit_row("write and read nested JSON", "levels", 999, 9990)
def _(node: Node, size: int) -> Jobs:
    path = f"secret/data/prod/{node.name()}"
    nested = "[" * size + "]" * size
    requests = [node.post(path, ('{"data":{"deep":%s}}' % nested).encode(), '"version"'), node.get(path, nested)]
    return repeat(lambda: [request() for request in requests])


@limit_row("create a secret below new folders", "folders", 10, 100, has_vault=True)
def _(node: Node, size: int) -> Jobs:
    return lambda: node.post(f"secret/data/{f'{node.name()}/' * size}app", {"data": variables(7)}, '"version":1')


@limit_row("write metadata of the longest labels", "labels", 6, 64, has_vault=True)
def _(node: Node, size: int) -> Jobs:
    path = secret(node, variables(7))

    def write() -> Job:
        longest = {name.ljust(128, "x"): secrets.token_hex(256) for name in labels(size)}
        return node.post(f"secret/metadata/{path}", {"custom_metadata": longest})

    return write


@limit_row("create a token with metadata", "pairs", 100, 1000, has_vault=True)
def _(node: Node, size: int) -> Jobs:
    body = {"policies": policies(node, 4), "meta": labels(size)}
    return repeat(node.post("auth/token/create", body, f"label{size - 1}"))


@limit_row("log in with a long password", "bytes", 409, 4096)
def _(node: Node, size: int) -> Jobs:
    mount = node.auth_mount("userpass")
    password = {"password": secrets.token_hex(size)[:size]}
    node.post(f"{mount}/users/ann", password)()
    return repeat(node.post(f"{mount}/login/ann", password, "client_token", token=""))


@limit_row("start a rotation of 4,096 characters", "keys", 6, 64)
def _(node: Node, size: int) -> Jobs:
    settings = {"keys": list(variables(size)), "generator": {"type": "password", "length": 4096}, "auto_promote": True}
    return lambda: node.post("rotations", {"uri": uri(secret(node, variables(size)))} | settings, '"rot_')


@limit_row("report what a client holds", "versions", 200, 2000)
def _(node: Node, size: int) -> Jobs:
    holds = [{"uri": uri(f"{folder(node, size)}/app{number}"), "version": 1} for number in range(size)]
    holder = token(node, policies(node, 4))["client_token"]
    report = {"sequence": 1, "client": "table/1.0.0", "holds": holds}
    return lambda: node.post("sdk/report", report | {"instance": secrets.token_hex(16)}, token=holder)


@functools.cache
def exportable_key(node: Node, versions: int) -> str:
    name = node.name()
    path = f"{node.shared_mount('transit')}/keys/{name}"
    node.post(path, {"exportable": True, "allow_plaintext_backup": True})()
    for _ in range(versions - 1):
        node.post(f"{path}/rotate", {})()
    return name


@limit_row("back up and restore a transit key", "versions", 100, 1000, 10_000, jobs_max=1)
def _(node: Node, size: int) -> Jobs:
    mount = node.shared_mount("transit")
    backup = node.get(f"{mount}/backup/{exportable_key(node, size)}", "backup")
    return repeat(lambda: node.post(f"{mount}/restore/{node.name()}", {"backup": backup.data()["backup"]})())


@limit_row("a batch of calls with 500 kB of response each", "steps", 2, 20)
def _(node: Node, size: int) -> Jobs:
    path = secret(node, variables(1))
    port = serve(node, "text/plain", secrets.token_hex(250_000))
    rule = {"scheme": "http", "host": "127.0.0.1", "host_ip": True, "port": port, "placements": ["header:x-key"]}
    node.post(f"sys/egress/secret/{path}", {"rules": [rule | {"network": "private", "cidrs": ["127.0.0.1"]}]})()
    headers = [{"name": "X-Key", "template": "{{slot:key}}"}]
    request = {"method": "GET", "url": f"http://127.0.0.1:{port}/", "headers": headers}
    step = {"connector": "http", "slots": {"key": {"uri": f"{uri(path)}#{KEY}"}}, "request": request}

    def has_all(body: Any) -> bool:
        return len(json.dumps(body)) > size * 500_000

    return repeat(node.post("execute/batch", {"steps": [step] * size}, has_all))


@limit_row("open an incident for a leaked text", "tokens in it", 10, 100, scene=empty, jobs_max=1)
def _(node: Node, size: int) -> Jobs:
    def leak() -> Job:
        data = variables(1)
        secret(node, data)
        leaked = "\n".join([data[KEY], *(token(node, ["default"])["client_token"] for _ in range(size))])
        return node.post("sys/incidents", {"value": leaked}, KEY)

    return leak


def declare_rules(name: str, unit: str, is_one_document: bool) -> None:
    @limit_row(name, unit, 10, 100, 1000, scene=empty, jobs_max=1)
    def _(node: Node, size: int) -> Jobs:
        def document(name: str, resources: list[str]) -> dict[str, str]:
            rule = {"effect": "allow", "principal": "policy:app", "actions": ["secrets:read"], "resources": resources}
            return {"name": name, "text": json.dumps(rule)}

        def change() -> Job:
            resources = [f"secret/{node.name()}/*" for _ in range(size)]
            groups = itertools.batched(resources, size if is_one_document else 1)
            changes = [document(f"{unit}{number}", list(group)) for number, group in enumerate(groups)]
            draft = node.post("policies/drafts", {"changes": changes})
            return lambda: node.post(f"policies/drafts/{draft.json()['id']}/activate", {}, "pv_")()

        return change


declare_rules("change many rules at once", "documents", False)
declare_rules("change a rule of many pairs", "resources", True)


@limit_row("write the entities of a generic AuthZEN store", "entities", 500, 5000, 50_000, scene=empty)
def _(node: Node, size: int) -> Jobs:
    node.post("sys/authz/store", {"profile": "generic"})()

    def write() -> Job:
        users = [{"type": "user", "id": node.name()} for _ in range(size)]
        return node.post("sys/authz/store/entities/users", {"entities": json.dumps(users)})

    return write


@limit_row("write the policies of a generic AuthZEN store", "policies", 200, 2000, scene=empty)
def _(node: Node, size: int) -> Jobs:
    node.post("sys/authz/store", {"profile": "generic"})()
    text = 'permit (principal == user::"%s", action == Action::"borrow", resource);\n'
    return lambda: node.post(
        "sys/authz/store/policies/library", {"policy": "".join(text % node.name() for _ in range(size))}
    )
