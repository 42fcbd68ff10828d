"""The AWS engine, with moto in place of AWS."""

import contextlib
import functools
import json
from http.client import HTTPConnection
from typing import Any

from counterparts import moto
from rows import Job, Jobs, repeat, row
from servers import WAIT_SECONDS, Node

ACCOUNT = "123456789012"
REGION = "us-east-1"


def control(node: Node, method: str, *arguments: object) -> Any:
    with contextlib.closing(HTTPConnection("127.0.0.1", moto(node)["port"], timeout=WAIT_SECONDS)) as connection:
        return json.loads(node.post(f"/control/{method}", arguments, token="", connection=connection)())


@functools.cache
def engine(node: Node) -> str:
    control(node, "allow", ["iam:*", "sts:*"])
    control(node, "load", "iam")
    mount = node.mount("aws")
    endpoints = dict.fromkeys(["iam_endpoint", "sts_endpoint"], f"http://127.0.0.1:{moto(node)['port']}")
    key = {"access_key": moto(node)["id"], "secret_key": moto(node)["secret"]}
    node.post(f"{mount}/config/root", endpoints | key | {"region": REGION, "sts_region": REGION})()
    return mount


def role(node: Node, statements: int, **settings: object) -> str:
    """Returns the path of a new role's credentials."""
    allowed = [
        {"Effect": "Allow", "Action": "s3:GetObject", "Resource": f"arn:aws:s3:::b{number}/*"}
        for number in range(statements)
    ]
    policy = json.dumps({"Version": "2012-10-17", "Statement": allowed})
    name = node.name()
    node.post(f"{engine(node)}/roles/{name}", settings | {"policy_document": policy})()
    return f"{engine(node)}/creds/{name}"


@row("aws: assume a role", "statements", 2, 20, jobs_max=15)
def _(node: Node, size: int) -> Jobs:
    arn = control(node, "create_role", ACCOUNT, "/", "deploy")
    return repeat(node.get(role(node, size, credential_type="assumed_role", role_arns=[arn]), "secret_key"))


@row("aws: create an IAM user", "statements", 2, 20, jobs_max=10)
def _(node: Node, size: int) -> Jobs:
    return repeat(node.get(role(node, size, credential_type="iam_user"), "secret_key"))


@row("aws: revoke an IAM user", "user", 1, jobs_max=5)
def _(node: Node, size: int) -> Jobs:
    create = node.get(role(node, 1, credential_type="iam_user"), "secret_key")

    def revoke() -> Job:
        return node.post("sys/leases/revoke", {"lease_id": create.json()["lease_id"], "sync": True})

    return revoke
