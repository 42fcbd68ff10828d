"""Uses the mock with Google's and Microsoft's own clients, with each kind of credentials.

The arguments are the mock's folder and its HTTPS address. The environment names its metadata services and authority.
"""

import os
import socket
import sys

from azure.identity import (
    ClientSecretCredential,
    ManagedIdentityCredential,
    WorkloadIdentityCredential,
)
from azure.keyvault.keys.crypto import CryptographyClient
from google.auth import compute_engine, identity_pool
from google.cloud import kms
from google.oauth2 import credentials, service_account

FOLDER, ADDRESS = sys.argv[1:]
KEY = "projects/p/locations/global/keyRings/r/cryptoKeys/seal"
VALUE = bytes(range(224, 256))
os.chdir(FOLDER)
resolve = socket.getaddrinfo


def only_loopback(host, *arguments, **options):
    """The clients make optional calls to fixed hosts."""
    if host != "127.0.0.1":
        raise socket.gaierror(f"{host} is not the mock")
    return resolve(host, *arguments, **options)


socket.getaddrinfo = only_loopback
scopes = ["https://www.googleapis.com/auth/cloud-platform"]
for identity in [
    service_account.Credentials.from_service_account_file(
        "account.json", scopes=scopes
    ),
    credentials.Credentials.from_authorized_user_file("user.json").with_token_uri(
        f"{ADDRESS}/token"
    ),
    identity_pool.Credentials.from_file("federated.json", scopes=scopes),
    identity_pool.Credentials.from_file("impersonated.json", scopes=scopes),
    compute_engine.Credentials(universe_domain="googleapis.com"),
]:
    transport = kms.KeyManagementServiceClient.get_transport_class("rest")(
        host=ADDRESS, credentials=identity
    )
    client, request = kms.KeyManagementServiceClient(transport=transport), {"name": KEY}
    request["additional_authenticated_data"] = b"context"
    sealed = client.encrypt(request | {"plaintext": VALUE})
    assert sealed.name == f"{KEY}/cryptoKeyVersions/1"
    assert (
        client.decrypt(request | {"ciphertext": sealed.ciphertext}).plaintext == VALUE
    )

application = {
    "tenant_id": "tenant",
    "client_id": "app",
    "authority": ADDRESS,
    "disable_instance_discovery": True,
}
for identity in [
    ClientSecretCredential(client_secret="app-secret", **application),
    WorkloadIdentityCredential(token_file_path="subject", **application),
    ManagedIdentityCredential(),
]:
    newest, first = (
        CryptographyClient(
            f"{ADDRESS}/keys/{key}",
            identity,
            api_version="7.4",
            verify_challenge_resource=False,
        )
        for key in ("seal", f"seal/{1:032}")
    )
    assert (
        first.unwrap_key(
            "RSA-OAEP-256", newest.wrap_key("RSA-OAEP-256", VALUE).encrypted_key
        ).key
        == VALUE
    )
