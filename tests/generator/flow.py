"""Generates a client from the server's OpenAPI document, and sets up a person with it."""

import os
import pathlib
import subprocess
import sys
import tempfile

import httpx

ADDRESS = os.environ["KEYWARD_ADDR"]
PASSWORD = "correct horse battery staple"
URI = "keyward+kv2://secret/dev/shop"


def generate(folder):
    document = folder / "openapi.json"
    document.write_bytes(httpx.get(f"{ADDRESS}/api/openapi.json", trust_env=False).raise_for_status().content)
    config = folder / "config.yaml"
    config.write_text("post_hooks: []\n")
    generator = pathlib.Path(sys.executable).with_name("openapi-python-client")
    places = ["--path", document, "--config", config, "--output-path", folder / "generated"]
    subprocess.run([generator, "generate", "--meta", "none", *places], check=True)
    sys.path.insert(0, str(folder))


def flow():
    from generated import AuthenticatedClient, models
    from generated.api.bulk import run_bulk
    from generated.api.secrets import read_secret
    from generated.api.team import accept_invitation, add_person, allow_access

    def client(token):
        return AuthenticatedClient(ADDRESS, token, raise_on_unexpected_status=True, httpx_args={"trust_env": False})

    administrator = client(os.environ["KEYWARD_TOKEN"])
    added = add_person.sync(client=administrator, body=models.NewPerson(name="ann")).data
    entry = models.AccessEntryChange(who="ann", level=models.AccessLevel.WRITE, path="secret/dev/")
    assert allow_access.sync(client=administrator, body=entry).data.entry.who == "ann"

    acceptance = models.InvitationAcceptance(password=PASSWORD)
    invitee = accept_invitation.sync(client=client(added.invitation), body=acceptance).data
    # A login is one of Vault's routes, which the document leaves out.
    login = httpx.post(f"{ADDRESS}/v1/auth/{invitee.mount}/login/ann", json={"password": PASSWORD}, trust_env=False)
    ann = client(login.raise_for_status().json()["auth"]["client_token"])

    variables = models.BulkEditVariables()
    variables["API_KEY"] = models.VariableEdit(value="s3cr3t")
    edit = models.BulkEdit(op=models.BulkEditOp.EDIT, uri=URI, variables=variables)
    (result,) = run_bulk.sync(client=ann, body=models.BulkRequest(operations=[edit])).results
    assert (result.status, result.version) == ("done", 1), result
    assert read_secret.sync(client=ann, body=models.ReadRequest(uri=f"{URI}#API_KEY")).data["API_KEY"] == "s3cr3t"


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as folder:
        generate(pathlib.Path(folder))
        flow()
    print("1 passed, 0 failed")
