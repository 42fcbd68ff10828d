"""Calls with a secret over SQL, LDAP and SSH, each to a real server."""

import getpass
from collections.abc import Callable
from typing import Any

from counterparts import PASSWORD, certificate, postgres, slapd, sshd
from rows import Jobs, own_row, repeat, secret, uri
from servers import Node

HOST = {"host": "127.0.0.1"}
PRIVATE = HOST | {"host_ip": True, "network": "private", "cidrs": ["127.0.0.1"]}


def call(
    node: Node, login: dict[str, str], rule: dict[str, Any], request: dict[str, Any], is_whole: Callable[[Any], bool]
) -> Jobs:
    """The status is 200 even if the destination has failed, so `is_whole` tests the destination's answer."""
    path = secret(node, login)
    node.post(f"sys/egress/secret/{path}", {"rules": [PRIVATE | rule]})()
    body = {"connector": rule["connector"], "slots": {"login": {"uri": uri(path)}}, "request": request}
    execute = node.post("execute", body, lambda answer: answer["status"] == 0 and is_whole(answer["body"]))
    return repeat(execute)


def tls(node: Node) -> dict[str, Any]:
    return {"tls": {"ca_pem": certificate(node)[0].read_text()}}


@own_row("execute: SQL", "rows", 100, 1000, jobs_max=15)
def _(node: Node, size: int) -> Jobs:
    statement = {"id": "count", "text": f"SELECT generate_series(1, {size})", "max_rows": size}
    rule = {"connector": "sql", "driver": "postgres", "port": postgres(node), "database": "postgres"}
    login = {"username": "admin", "password": PASSWORD}
    rule |= tls(node) | {"statements": [statement]}
    return call(node, login, rule, {"statement_id": "count"}, lambda body: len(body["rows"]) == size)


@own_row("execute: LDAP", "entries", 10, 100, jobs_max=15)
def _(node: Node, size: int) -> Jobs:
    account = {"port": slapd(node, size), "bind_dn": "cn=ann,o=shop"}
    rule = account | tls(node) | {"connector": "ldap", "scheme": "ldap", "search_base": "o=shop"}
    request = HOST | account | {"op": "search", "search": {"base": "o=shop", "filter": "(objectClass=groupOfNames)"}}
    return call(node, {"password": PASSWORD}, rule, request, lambda body: len(body["entries"]) == size)


@own_row("execute: SSH", "kB of output", 26, 260, jobs_max=5)
def _(node: Node, size: int) -> Jobs:
    port, fingerprint, key = sshd(node)
    account = {"port": port, "user": getpass.getuser()}
    command = {"id": "print", "template": f"yes | head -c {size * 1000}"}
    rule = account | {"connector": "ssh", "host_keys": [fingerprint], "commands": [command]}
    request = HOST | account | {"command_id": "print"}
    return call(node, {"private_key": key}, rule, request, lambda body: len(body["stdout"]) == size * 1000)
