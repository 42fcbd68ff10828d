"""Second factors. A code works only once, so each job has a person of its own."""

import base64
import hmac
import time
from urllib.parse import parse_qsl, urlsplit

from people import person
from rows import Job, Jobs, empty, jwt, own_row, public_key, row
from servers import Node, Request

FACTOR = ("factor", 1)


def code(secret: str) -> str:
    """Returns the code of RFC 6238. Both servers still take it in the next period."""
    digest = hmac.digest(base64.b32decode(secret), (int(time.time()) // 30).to_bytes(8), "sha1")
    return f"{int.from_bytes(digest[digest[-1] & 15 :][:4]) % 2**31 % 10**6:06}"


def method(node: Node) -> str:
    """Without a QR code, which only Vault would draw."""
    return str(node.post("identity/mfa/method/totp", {"issuer": "table", "qr_size": 0}).data()["method_id"])


def new_entity(node: Node) -> str:
    return str(node.post("identity/entity", {"name": node.name()}).data()["id"])


def generate(node: Node, method_id: str, entity: str) -> Request:
    body = {"method_id": method_id, "entity_id": entity}
    return node.post("identity/mfa/method/totp/admin-generate", body, "otpauth")


@row("second factor: generate a key", *FACTOR, scene=empty, jobs_max=20)
def _(node: Node, size: int) -> Jobs:
    method_id = method(node)
    return lambda: generate(node, method_id, new_entity(node))


def declare_login(name: str, has_header: bool) -> None:
    @row(f"second factor: {name}", *FACTOR, scene=empty, jobs_max=15)
    def _(node: Node, size: int) -> Jobs:
        """The first factor is a JWT, because a password's hash would hide the rest."""
        mount = node.auth_mount("jwt")
        settings = {"jwt_validation_pubkeys": [public_key(node, "ecdsa-p256")], "jwt_supported_algs": ["ES256"]}
        node.post(f"{mount}/config", settings)()
        node.post(f"{mount}/role/staff", {"role_type": "jwt", "user_claim": "sub", "bound_audiences": ["table"]})()
        accessor = node.get(f"sys/{mount}", "accessor").data()["accessor"]
        method_id = method(node)
        enforcement = {"mfa_method_ids": [method_id], "auth_method_accessors": [accessor]}
        node.post(f"identity/mfa/login-enforcement/{node.name()}", enforcement)()

        def login() -> Job:
            entity = new_entity(node)
            node.post("identity/entity-alias", {"name": entity, "mount_accessor": accessor, "canonical_id": entity})()
            secret = dict(parse_qsl(urlsplit(generate(node, method_id, entity).data()["url"]).query))["secret"]
            claims = {"sub": entity, "aud": "table", "exp": int(time.time()) + 3600, "iat": int(time.time())}
            body = {"role": "staff", "jwt": jwt(node, "ecdsa-p256", {"alg": "ES256"}, claims)}

            def has_token(response: dict[str, dict[str, str]]) -> bool:
                return bool(response["auth"]["client_token"])

            def at_once() -> None:
                headers = {"X-Vault-MFA": f"{method_id}:{code(secret)}"}
                node.post(f"{mount}/login", body, has_token, token="", headers=headers)()

            def in_two_steps() -> None:
                asked = node.post(f"{mount}/login", body, token="").json()["auth"]["mfa_requirement"]
                answer = {"mfa_request_id": asked["mfa_request_id"], "mfa_payload": {method_id: [code(secret)]}}
                node.post("sys/mfa/validate", answer, has_token, token="")()

            return at_once if has_header else in_two_steps

        return login


declare_login("login with a code", True)
declare_login("login, then validate a code", False)


@own_row("second factor: enrol and confirm", *FACTOR, scene=empty, jobs_max=3)
def _(node: Node, size: int) -> Jobs:
    method_id = method(node)

    def enrolment() -> Job:
        own = person(node, node.name())

        def enrol() -> None:
            secret = node.post("sys/mfa/enrol", {"method": method_id}, token=own).data()["secret"]
            node.post("sys/mfa/confirm", {"code": code(secret)}, "recovery_codes", token=own)()

        return enrol

    return enrolment
