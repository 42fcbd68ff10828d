"""Logins for which the server asks somebody else: a Kubernetes cluster, or a provider of single sign-on."""

import functools
import json
import secrets
import time
from urllib.parse import parse_qsl, urlencode, urlsplit

from compare import free_port
from counterparts import certificate
from mocks import serve
from rows import Job, Jobs, jwt, labels, policies, row
from servers import Node
from team.fixture.clock import RealClock
from team.fixture.provider import Provider

ACCOUNT = "system:serviceaccount:shop:web"
UID = "7b1f5a52-3f0e-4d55-9f0c-5d2a8c6e1b47"
REDIRECT = "http://localhost:8250/oidc/callback"


@row("login: Kubernetes", "policies", 4, 40, jobs_max=40)
def _(node: Node, size: int) -> Jobs:
    status = {"authenticated": True, "user": {"username": ACCOUNT, "uid": UID}, "audiences": ["table"]}
    review = {"apiVersion": "authentication.k8s.io/v1", "kind": "TokenReview", "status": status}
    port = serve(node, "application/json", json.dumps(review))

    mount = node.auth_mount("kubernetes")
    cluster = {"kubernetes_host": f"http://127.0.0.1:{port}", "kubernetes_ca_cert": certificate(node)[0].read_text()}
    node.post(f"{mount}/config", cluster | {"disable_local_ca_jwt": True})()
    role = {"bound_service_account_names": "web", "bound_service_account_namespaces": "shop", "audience": "table"}
    node.post(f"{mount}/role/web", role | {"token_policies": policies(node, size)})()

    def login() -> Job:
        now = int(time.time())
        claims = {"iss": "https://cluster.invalid", "sub": ACCOUNT, "aud": ["table"], "iat": now, "exp": now + 3600}
        pod = {"namespace": "shop", "serviceaccount": {"name": "web", "uid": UID}}
        signed = jwt(node, "rsa-2048", {"alg": "RS256"}, claims | {"kubernetes.io": pod, "jti": secrets.token_hex(16)})
        return node.post(f"{mount}/login", {"role": "web", "jwt": signed}, "client_token", token="")

    return login


@functools.cache
def provider(node: Node) -> Provider:
    started = Provider(node.home, "127.0.0.1", port=free_port())
    node.stack.enter_context(RealClock(node.home).running())
    node.stack.enter_context(started.running())
    return started


@row("login: OIDC", "groups", 7, 70, jobs_max=15)
def _(node: Node, size: int) -> Jobs:
    mount = node.auth_mount("oidc")
    client = {"oidc_client_id": "table", "oidc_client_secret": "made-up"}
    node.post(f"{mount}/config", client | {"oidc_discovery_url": provider(node).url})()
    role = {"user_claim": "sub", "groups_claim": "groups", "allowed_redirect_uris": [REDIRECT]}
    node.post(f"{mount}/role/staff", role | {"token_policies": policies(node, 4)})()
    begin = node.post(f"{mount}/oidc/auth_url", {"role": "staff", "redirect_uri": REDIRECT}, "state=", token="")

    def login() -> Job:
        """The provider signs between the two requests of a login, so a job begins one login and finishes another."""
        asked = dict(parse_qsl(urlsplit(begin.data()["auth_url"]).query))
        claims = {"sub": "ann", "aud": "table", "nonce": asked["nonce"], "groups": list(labels(size))}
        query = urlencode({"state": asked["state"], "code": provider(node).sign(claims)})
        finish = node.get(f"{mount}/oidc/callback?{query}", "client_token", token="")
        return lambda: (begin(), finish())

    return login
