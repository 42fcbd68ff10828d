"""Keyward's own API for secrets: edits, grants, bound tokens, calls with a secret, and rules."""

import base64
import functools
import hashlib
import itertools
import json
import secrets
import time
from typing import Any

from compare import Failure
from mocks import serve
from rows import (
    Job,
    Jobs,
    base64url,
    bulk,
    edit,
    edited_secret,
    folder,
    jwt,
    labels,
    own_row,
    policies,
    public_key,
    repeat,
    secret,
    token,
    uri,
    variables,
)
from servers import Node

KEY = "SERVICE0_PASSWORD"


@own_row("native: read", "variables", 70, 700)
def _(node: Node, size: int) -> Jobs:
    return repeat(node.post("secrets/read", {"uri": uri(secret(node, variables(size)))}, KEY))


@own_row("native: read one variable", "variables", 70, 700)
def _(node: Node, size: int) -> Jobs:
    data = variables(size)
    return repeat(node.post("secrets/read", {"uri": f"{uri(secret(node, data))}#{KEY}"}, data[KEY]))


@own_row("native: edit one variable", "variables", 7, 70, 700)
def _(node: Node, size: int) -> Jobs:
    path = edited_secret(node, size)
    return lambda: bulk(node, edit(path, variables(1)))


@own_row("native: edit several variables", "variables, all edited", 7, 70, 700)
def _(node: Node, size: int) -> Jobs:
    path = edited_secret(node, size)
    return lambda: bulk(node, edit(path, variables(size)))


@own_row("native: edit several secrets", "secrets", 7, 70)
def _(node: Node, size: int) -> Jobs:
    paths = [secret(node, variables(7)) for _ in range(size)]
    return lambda: bulk(node, *(edit(path, variables(3)) for path in paths))


@own_row("native: edit and undo", "variables", 70, 700)
def _(node: Node, size: int) -> Jobs:
    path = edited_secret(node, size)
    undo = bulk(node, {"op": "edit", "uri": uri(path), "undo": True})
    return repeat(lambda: (bulk(node, edit(path, variables(1)))(), undo()))


def declare_view(operation: str) -> None:
    @own_row(f"native: {operation}", "variables, 64 versions", 70, 700)
    def _(node: Node, size: int) -> Jobs:
        return repeat(bulk(node, {"op": operation, "uri": uri(edited_secret(node, size))}))


declare_view("history")
declare_view("names")


@own_row("native: diff", "variables", 70, 700)
def _(node: Node, size: int) -> Jobs:
    one, other = (uri(secret(node, variables(size))) for _ in range(2))
    return repeat(bulk(node, {"op": "diff", "uri": one, "other": other}))


@own_row("native: copy with all versions", "versions", 4, 40)
def _(node: Node, size: int) -> Jobs:
    copy = {"op": "copy", "from": uri(secret(node, variables(7), size)), "all_versions": True}
    return lambda: bulk(node, copy | {"to": uri(f"prod/{node.name()}")})


@own_row("native: erase a value", "versions", 4, 40, jobs_max=3)
def _(node: Node, size: int) -> Jobs:
    return lambda: bulk(node, {"op": "erase", "uri": uri(secret(node, variables(7), size)), "key": KEY}, force=True)


def grant_request(path: str) -> dict[str, Any]:
    return {"uri": uri(path), "purpose": "timing", "ttl_seconds": 600, "max_uses": 10_000}


@own_row("grant: issue", "policies", 4, 40)
def _(node: Node, size: int) -> Jobs:
    holder = token(node, policies(node, size))["client_token"]
    return repeat(node.post("grants", grant_request(secret(node, variables(7))), "handle", token=holder))


@own_row("grant: read", "variables", 7, 70)
def _(node: Node, size: int) -> Jobs:
    holder = token(node, policies(node, 4))["client_token"]
    path = secret(node, variables(size))
    headers = {"Keyward-Grant": node.post("grants", grant_request(path), token=holder).json()["handle"]}
    return repeat(node.post("secrets/read", {"uri": uri(path)}, KEY, token=holder, headers=headers))


@own_row("grant: issue a batch", "secrets", 7, 70)
def _(node: Node, size: int) -> Jobs:
    holder = token(node, policies(node, 4))["client_token"]
    items = [{"uri": uri(f"{folder(node, 200)}/app{number}")} for number in range(size)]
    return repeat(node.post("grants/batch", {"items": items, "purpose": "timing"}, "handle", token=holder))


@own_row("bound token: read", "variables", 7, 70, jobs_max=60)
def _(node: Node, size: int) -> Jobs:
    point = base64.b64decode("".join(public_key(node, "ecdsa-p256").splitlines()[1:-1]))[-64:]
    key = {"crv": "P-256", "kty": "EC", "x": base64url(point[:32]), "y": base64url(point[32:])}
    thumbprint = base64url(hashlib.sha256(json.dumps(key, separators=(",", ":")).encode()).digest())
    bound = token(node, policies(node, 4), bound_jkt=thumbprint)["client_token"]
    path = f"/v1/secret/data/{secret(node, variables(size))}"
    claims = {"htm": "GET", "htu": node.address + path, "ath": base64url(hashlib.sha256(bound.encode()).digest())}

    def headers() -> dict[str, str]:
        unique = {"jti": secrets.token_hex(16), "iat": int(time.time())}
        proof = jwt(node, "ecdsa-p256", {"typ": "dpop+jwt", "alg": "ES256", "jwk": key}, claims | unique)
        return {"Authorization": f"DPoP {bound}", "DPoP": proof}

    # The refusal of the first proof has the nonce.
    node.connection.request("GET", path, headers=headers())
    with node.connection.getresponse() as refusal:
        refusal.read()
        claims["nonce"] = refusal.headers["DPoP-Nonce"]
    return lambda: node.get(path, KEY, token="", headers=headers())


@own_row("access token: first read", "groups", 7, 70, jobs_max=40)
def _(node: Node, size: int) -> Jobs:
    issuer = f"https://{node.name()}.invalid"
    groups = {"groups_claim": "groups", "group_policies": {"label0": policies(node, 4)[-1]}}
    node.post(
        f"sys/oauth/issuers/{node.name()}", {"issuer": issuer, "public_keys": [public_key(node, "rsa-2048")]} | groups
    )()
    path = secret(node, variables(7))
    claims = {"iss": issuer, "aud": "keyward.secrets", "sub": "web", "client_id": "web", "scope": "secrets.read"}

    def read() -> Job:
        now = int(time.time())
        unique = {"iat": now, "exp": now + 600, "jti": secrets.token_hex(16), "groups": list(labels(size))}
        signed = jwt(node, "rsa-2048", {"typ": "at+jwt", "alg": "RS256"}, claims | unique)
        return node.get(f"secret/data/{path}", KEY, token=signed)

    return read


@own_row("other store: read", "variables", 70, 700)
def _(node: Node, size: int) -> Jobs:
    """The node is its own store, so the time includes a plain read."""
    mount = node.name()
    file = node.file(token(node, policies(node, 4))["client_token"])
    store = f"-store={node.address} -store-ca-cert={node.authority} -store-mount=secret -token-file={file}"
    node.command(f"secrets enable -path={mount} {store} openbao", "enabled")()
    return repeat(node.get(f"{mount}/data/{secret(node, variables(size))}", KEY))


def target(node: Node, size: int) -> tuple[str, str]:
    """Returns a secret, and a URL to which it may be sent. The response has this many kB, and ends with the value."""
    data = variables(1)
    path = secret(node, data)
    port = serve(node, "text/plain", f"{secrets.token_hex(size * 500)} {data[KEY]}")
    rule = {"scheme": "http", "host": "127.0.0.1", "host_ip": True, "port": port, "placements": ["header:x-key"]}
    node.post(f"sys/egress/secret/{path}", {"rules": [rule | {"network": "private", "cidrs": ["127.0.0.1"]}]})()
    return path, f"http://127.0.0.1:{port}/"


@own_row("execute: HTTP", "kB of response", 20, 200)
def _(node: Node, size: int) -> Jobs:
    path, url = target(node, size)
    headers = [{"name": "X-Key", "template": "{{slot:key}}"}]
    request = {"method": "GET", "url": url, "headers": headers}
    call = {"connector": "http", "slots": {"key": {"uri": f"{uri(path)}#{KEY}"}}, "request": request}
    return repeat(node.post("execute", call, "[REDACTED:key]"))


@own_row("run: -use with curl", "kB of response", 200, 2000)
def _(node: Node, size: int) -> Jobs:
    path, url = target(node, size)
    fetch = f"""sh -c 'curl -sSf -H "X-Key: $KEY" {url}'"""
    return repeat(node.command(f"run -only -use KEY=secret/{path}#{KEY} -- {fetch}", " kwph_"))


@own_row("events: a write that streams report", "streams", 7, 70, jobs_max=20)
def _(node: Node, size: int) -> Jobs:
    path = secret(node, variables(7))
    streams = []
    for _ in range(size):
        connection = node.connect()
        connection.request("GET", f"/v1/events?prefix={uri(path)}", headers={"X-Vault-Token": node.root})
        streams.append(connection.getresponse())
        if streams[-1].status != 200:
            raise Failure(f"a stream of events: {streams[-1].status} {streams[-1].read()!r}")

    def write() -> None:
        node.post(f"secret/data/{path}", {"data": variables(7)})()
        if not all(any(line.strip() == b"event: version_created" for line in stream) for stream in streams):
            raise Failure("a stream has ended")

    return repeat(write)


def rule(number: int) -> dict[str, Any]:
    """Returns a new version of the rule for one application."""
    conditions = {"purpose": f"p{secrets.token_hex(4)}"} if number else {}
    resources = [f"secret/ruled/app{number}/*"]
    text = {
        "effect": "allow",
        "principal": f"policy:app{number % 7}",
        "actions": ["secrets:read"],
        "resources": resources,
    }
    return {"name": f"app{number}", "text": json.dumps(text | {"conditions": conditions})}


def activate(node: Node, changes: list[dict[str, Any]]) -> None:
    draft = node.post("policies/drafts", {"changes": changes}).json()
    node.post(f"policies/drafts/{draft['id']}/activate", {}, "pv_")()


@functools.cache
def rules(node: Node, size: int) -> dict[str, Any]:
    """Adds rules, and returns the `auth` of a token that one of them lets read `RULED`."""
    node.post(f"secret/data/{RULED}", {"data": variables(7)})()
    for numbers in itertools.batched(range(size), 1000):
        activate(node, [rule(number) for number in numbers])
    return token(node, ["app0"])


RULED = "ruled/app0/db"
BY_RULES = ("rules", 70, 700)


@own_row("rules: read", *BY_RULES, scene=rules)
def _(node: Node, size: int) -> Jobs:
    return repeat(node.get(f"secret/data/{RULED}", KEY, token=rules(node, size)["client_token"]))


@own_row("rules: change one, then read", *BY_RULES, scene=rules, jobs_max=5)
def _(node: Node, size: int) -> Jobs:
    read = node.get(f"secret/data/{RULED}", KEY, token=rules(node, size)["client_token"])
    return repeat(lambda: (activate(node, [rule(1)]), read()))


@own_row("rules: explain", *BY_RULES, scene=rules)
def _(node: Node, size: int) -> Jobs:
    return repeat(node.post("policies/explain", {"uri": uri(RULED), "subject": "policy:app0"}, '"allow"'))


@own_row("rules: who can", *BY_RULES, scene=rules)
def _(node: Node, size: int) -> Jobs:
    return repeat(node.post("policies/who-can", {"uri": uri(RULED)}, "policy:app0"))


def question(node: Node, size: int) -> dict[str, Any]:
    subject = {"type": "workload", "id": f"token:{rules(node, size)['accessor']}"}
    return {"subject": subject, "action": {"name": "read"}, "resource": {"type": "secret", "id": uri(RULED)}}


@own_row("AuthZEN: evaluate", *BY_RULES, scene=rules)
def _(node: Node, size: int) -> Jobs:
    return repeat(node.post("/access/v1/evaluation", question(node, size), '"decision":true'))


@own_row("AuthZEN: evaluate a batch", "rules, a tenth as many questions", 70, 700, scene=rules)
def _(node: Node, size: int) -> Jobs:
    def allows_all(body: Any) -> bool:
        return [answer["decision"] for answer in body["evaluations"]] == [True] * (size // 10)

    return repeat(
        node.post("/access/v1/evaluations", {"evaluations": [question(node, size)] * (size // 10)}, allows_all)
    )


@functools.cache
def tenants(node: Node, size: int) -> str:
    """Adds tenants, and returns the token of one that has a secret."""
    made = node.fill(node.post(f"sys/tenants/team{number}", {}) for number in range(size))
    administrator = node.post("sys/wrapping/unwrap", {}, token=made[0]["data"]["admin"]["token"]).json()
    own = str((administrator.get("auth") or {}).get("client_token") or administrator["data"]["token"])
    node.post("sys/mounts/secret", {"type": "kv", "options": {"version": "2"}}, token=own)()
    node.post("secret/data/app", {"data": variables(7)}, token=own)()
    return own


@own_row("tenant: read a secret", "tenants", 30, 300, scene=tenants)
def _(node: Node, size: int) -> Jobs:
    return repeat(node.get("secret/data/app", KEY, token=tenants(node, size)))


@own_row("tenant: list", "tenants", 30, 300, scene=tenants)
def _(node: Node, size: int) -> Jobs:
    return repeat(node.listing("sys/tenants", size))


@own_row("tenant: create", "tenants", 30, 300, scene=tenants, jobs_max=5)
def _(node: Node, size: int) -> Jobs:
    return lambda: node.post(f"sys/tenants/{node.name()}", {}, "accessor")
