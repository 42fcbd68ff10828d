"""Logins, and the roles and credentials for them."""

import base64
import json
import secrets
import time

from counterparts import PASSWORD, slapd
from mocks import serve
from rows import Job, Jobs, jwt, labels, policies, public_key, repeat, row, tool
from servers import Node, Request, wait_until


def login(node: Node, path: str, body: dict[str, str], **options: object) -> Request:
    return node.post(path, body, "client_token", token="", **options)


def approle(node: Node, size: int) -> tuple[str, str]:
    """Returns a mount and the path of a role."""
    mount = node.auth_mount("approle")
    node.post(f"{mount}/role/web", {"token_policies": policies(node, size)})()
    return mount, f"{mount}/role/web"


@row("login: AppRole", "policies", 4, 40)
def _(node: Node, size: int) -> Jobs:
    mount, role = approle(node, size)
    body = node.get(f"{role}/role-id", "role_id").data()
    body["secret_id"] = node.post(f"{role}/secret-id", {}).data()["secret_id"]
    return repeat(login(node, f"{mount}/login", body))


@row("login: write an AppRole", "policies", 4, 40)
def _(node: Node, size: int) -> Jobs:
    mount, _ = approle(node, size)
    return lambda: node.post(f"{mount}/role/{node.name()}", {"token_policies": policies(node, size)})


@row("login: create a secret id", "labels", 4, 40)
def _(node: Node, size: int) -> Jobs:
    _, role = approle(node, 4)
    return repeat(node.post(f"{role}/secret-id", {"metadata": json.dumps(labels(size))}, "secret_id_accessor"))


@row("login: list secret ids", "secret ids", 40, 400)
def _(node: Node, size: int) -> Jobs:
    _, role = approle(node, 4)
    node.fill([node.post(f"{role}/secret-id", {})] * size)
    return repeat(node.listing(f"{role}/secret-id", size))


def declare_jwt(algorithm: str, kind: str) -> None:
    @row(f"login: new JWT, {algorithm}", "groups", 7, 70, jobs_max=40)
    def _(node: Node, size: int) -> Jobs:
        mount = node.auth_mount("jwt")
        settings = {"jwt_validation_pubkeys": [public_key(node, kind)], "jwt_supported_algs": [algorithm]}
        node.post(f"{mount}/config", settings)()
        role = {"role_type": "jwt", "user_claim": "sub", "groups_claim": "groups", "bound_audiences": ["table"]}
        node.post(f"{mount}/role/ci", role | {"token_policies": policies(node, 4)})()

        def new_login() -> Job:
            now = int(time.time())
            claims = {"sub": "job", "aud": "table", "iat": now, "exp": now + 3600, "jti": secrets.token_hex(16)}
            signed = jwt(node, kind, {"alg": algorithm}, claims | {"groups": list(labels(size))})
            return login(node, f"{mount}/login", {"role": "ci", "jwt": signed})

        return new_login


declare_jwt("RS256", "rsa-2048")
declare_jwt("ES256", "ecdsa-p256")


@row("login: password", "policies", 4, 40, is_exempt=True)
def _(node: Node, size: int) -> Jobs:
    mount = node.auth_mount("userpass")
    node.post(f"{mount}/users/ann", {"password": PASSWORD, "token_policies": policies(node, size)})()
    return repeat(login(node, f"{mount}/login/ann", {"password": PASSWORD}))


@row("login: certificate", "roles", 4, 40)
def _(node: Node, size: int) -> Jobs:
    mount = node.auth_mount("cert")
    name = node.name()
    new = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
    authority = tool(node, f"{new} -subj /CN=authority -keyout {name}.ca.key")
    (node.home / f"{name}.ca").write_bytes(authority)
    extensions = "-addext basicConstraints=CA:FALSE -addext extendedKeyUsage=clientAuth"
    tool(node, f"{new} -subj /CN=app0 -CA {name}.ca -CAkey {name}.ca.key {extensions} -keyout {name}.key -out {name}")

    for number in range(size):
        role = {"certificate": authority.decode(), "allowed_common_names": f"app{number}"}
        node.post(f"{mount}/certs/app{number}", role)()
    connection = node.connect((node.home / name, node.home / f"{name}.key"))
    return repeat(login(node, f"{mount}/login", {}, connection=connection))


@row("login: LDAP", "groups", 7, 70)
def _(node: Node, size: int) -> Jobs:
    mount = node.auth_mount("ldap")
    url = f"ldap://127.0.0.1:{slapd(node, size)}"
    node.post(f"{mount}/config", {"url": url, "userdn": "o=shop", "groupdn": "o=shop"})()
    node.post(f"{mount}/groups/label{size - 1}", {"policies": "reader"})()
    request = node.post(f"{mount}/login/ann", {"password": PASSWORD}, '"reader"', token="")
    wait_until(request)
    return repeat(request)


@row("login: AWS", "policies", 4, 40)
def _(node: Node, size: int) -> Jobs:
    account = "123456789012"
    identity = (
        f"<Arn>arn:aws:sts::{account}:assumed-role/web/one</Arn><UserId>A:one</UserId><Account>{account}</Account>"
    )
    result = f"<GetCallerIdentityResult>{identity}</GetCallerIdentityResult>"
    port = serve(node, "text/xml", f"<GetCallerIdentityResponse>{result}</GetCallerIdentityResponse>")
    url = f"http://127.0.0.1:{port}"

    mount = node.auth_mount("aws")
    endpoints = dict.fromkeys(["endpoint", "iam_endpoint", "sts_endpoint"], url)
    node.post(f"{mount}/config/client", endpoints | {"iam_server_id_header_value": "table"})()
    role = {"bound_iam_principal_arn": f"arn:aws:iam::{account}:role/web", "resolve_aws_unique_ids": False}
    node.post(f"{mount}/role/web", role | {"auth_type": "iam", "token_policies": policies(node, size)})()

    # Only STS checks the signature.
    now = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
    signature = (
        f"AWS4-HMAC-SHA256 Credential=AKIDEXAMPLE/{now[:8]}/us-east-1/sts/aws4_request, "
        f"SignedHeaders=content-type;host;x-amz-date;x-vault-aws-iam-server-id, Signature={secrets.token_hex(32)}"
    )
    headers = {
        "Authorization": [signature],
        "Content-Type": ["application/x-www-form-urlencoded; charset=utf-8"],
        "X-Amz-Date": [now],
        "X-Vault-AWS-IAM-Server-ID": ["table"],
    }
    parts = {"url": url + "/", "body": "Action=GetCallerIdentity&Version=2011-06-15", "headers": json.dumps(headers)}
    body = {f"iam_request_{name}": base64.b64encode(text.encode()).decode() for name, text in parts.items()}
    return repeat(login(node, f"{mount}/login", body | {"iam_http_request_method": "POST", "role": "web"}))
