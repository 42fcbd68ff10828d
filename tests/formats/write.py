"""Writes a data directory with everything that a server stores, and records the server's responses for it.

    python3 write.py KEYWARD OUT

KEYWARD is the binary whose data format is recorded, 19 or later.
OUT gets `data.tar.gz`, `backups/`, `saved.key` and `answers.json`:
tests/suites/operations/formats.rs opens the data with the binary under test, and compares the responses.
The server is killed at the end, so that its log holds writes which the state database lacks.
Its clock is set to the year 2100, so nothing expires or is due before then, not even a grant of a few minutes.
Writing needs Linux, `cc`, `openssl` and PostgreSQL with `pg_config`.
"""

import json
import pathlib
import shutil
import subprocess
import sys
import tarfile
import tempfile
import time

import features
import format13
import format14
import format15
import format16
import format17
import format18
import format19
from servers import COUNTERPARTS, FOREVER, Server, keyward, postgres, wait_for

CONFIG = f"""
audit.unsafe_allow_api_audit_creation = true
seal.static = {{ current_key_id = "sample", current_key_file = "static.key" }}
audit.compress = true
audit.segment_bytes = 1048576
rotation.hook_destinations = ["{COUNTERPARTS}"]
notifications.destinations = ["{COUNTERPARTS}"]
"""
STATIC_KEY = "13" * 32
NODE = ["--config", "config.toml", "--data", "data", "--name", "one", "--listen", "127.0.0.1:0"]
STORE = ["--dev", "--dev-root-token-id", "root", "--dev-listen-address", f"{COUNTERPARTS}:0"]


def main(binary: str, out: pathlib.Path, work: pathlib.Path) -> None:
    (work / "config.toml").write_text(CONFIG)
    (work / "static.key").write_text(STATIC_KEY)
    # Only a node with TLS stores the API's CA.
    with keyward(binary, work, *NODE) as server:
        made = server.call("", "PUT", "sys/init", {"recovery_shares": 3, "recovery_threshold": 2})
        sample = features.Sample(server, made["root_token"])
        sample.post("sys/mounts/secret", {"type": "kv", "options": {"version": "2"}, "description": "versions"})
        alice, bob = features.people(sample)
        features.reviews(sample, alice, bob, made["recovery_keys_base64"])
        root = sample.root
        fill(server, root)
        recovery_keys = rotate_root_key(server, root, made["recovery_keys_base64"])
        server.stop()
    plain = [*NODE, "--plain"]
    with keyward(binary, work, *plain) as server, keyward(binary, work, *STORE) as store, postgres() as database:
        sample.server = server
        features.fill(sample, store, database, alice, bob)
        format13.fill(sample, recovery_keys)
        format16.external_rotations(sample, store)
        operator(binary, work, sample, "backup", "former.snap")
    # A restore by recovery shares makes the key file that of a former node. The new log also keeps the sample small.
    former = (work / "data").rename(work / "former")
    (work / "shares").write_text("\n".join(recovery_keys[:2]))
    with keyward(binary, work, *plain) as server:
        sample.server = server
        operator(binary, work, sample, "restore", "-key-file=shares", "former.snap")
        operator(binary, work, sample, "resume")
        format14.fill(sample)
        format15.fill(sample)
        format16.fill(sample, work)
        format17.fill(sample)
        format18.fill(sample)
        format19.fill(sample)
        # An incident counts the reads once more five seconds after its block.
        time.sleep(10)
        fill_audit(server, root, work / "data/audit")
        server.stop()
    (work / "backups").mkdir()
    # The server stores the absolute path of a backup, and this one is the same on every machine.
    (work / "config.toml").write_text(CONFIG + 'backup.destination = "/proc/self/cwd/backups"')
    with keyward(binary, work, *plain) as server:
        sample.server = server
        wait_for(lambda: list(work.glob("data/audit/*.gz")) and list(work.glob("backups/*.snap")))
        wrapped = fill_more(server, root)
        answers = sample.record() + ask(server, root, wrapped)
        # Continuous backup stores every write within five seconds.
        time.sleep(5)

    shutil.copytree(work / "backups", out / "backups")
    shutil.copy(former / "seal/key", out / "saved.key")
    api_ca = (former / "tls/ca.pem").read_text()
    with tarfile.open(out / "data.tar.gz", "w:gz", compresslevel=9) as archive:
        archive.add(work / "data", "data")
    text = json.dumps({"root_token": root, "recovery_keys": recovery_keys, "api_ca": api_ca, "answers": answers}, indent=1)
    (out / "answers.json").write_text(text + "\n")


def operator(binary: str, work: pathlib.Path, sample: features.Sample, *arguments: str) -> None:
    environment = {"KEYWARD_ADDR": sample.server.address, "KEYWARD_TOKEN": sample.root}
    subprocess.run([binary, "operator", *arguments], cwd=work, env=environment, check=True)


def rotate_root_key(server: Server, root: str, recovery_keys: list[str]) -> list[str]:
    """Enters the present recovery keys and then the new ones, which it returns."""
    state = server.call(root, "PUT", "sys/root-rotation/init", {})["data"]
    for _ in range(2):
        for share in recovery_keys[:2]:
            state = server.call(root, "PUT", "sys/root-rotation/update", {"key": share, "nonce": state["nonce"]})["data"]
        recovery_keys = state.get("recovery_keys_base64", recovery_keys)
    assert state["complete"], state
    return recovery_keys


def fill_audit(server: Server, root: str, audit: pathlib.Path) -> None:
    """Begins a third audit file, so that the first is compressed."""
    while len(list(audit.glob("*.jsonl*"))) < 3:
        server.call(root, "GET", "sys/policies/acl/app")


def fill(server, root):
    def put(path, body, method="POST", headers=()):
        return server.call(root, method, path, body, headers)

    put("sys/mounts/auth/token/tune", {"max_lease_ttl": FOREVER, "default_lease_ttl": FOREVER})
    put("sys/mounts/old", {"type": "kv", "options": {"version": "1"}, "description": "no versions"})
    put("sys/mounts/deep/er", {"type": "kv-v2", "config": {"max_lease_ttl": FOREVER}})
    put("secret/config", {"max_versions": 7})
    for number in range(1, 6):
        put("secret/data/app/db", {"data": {"password": f"s3cr3t-{number}", "a": number, "z": {"y": 1.50, "b": [1, "ü"]}}})
    put("secret/delete/app/db", {"versions": [2]})
    put("secret/destroy/app/db", {"versions": [1]})
    put("secret/metadata/app/db", {"custom_metadata": {"owner": "team-a"}, "cas_required": True})
    put("secret/data/app/deleted", {"data": {"gone": "yes"}})
    server.call(root, "DELETE", "secret/data/app/deleted")
    for name in ["with%20blank%20", "%C3%BCml%C3%A4ut", "a%252Fb", "UPPER", "one/two/three/four"]:
        put(f"secret/data/{name}", {"data": {"name": name}})
    for number in range(12):
        put("secret/data/many", {"data": {"number": number}})
    put("old/app/db", {"password": "plain", "ttl": "30m", "big": 12345678901234567890})
    put("old/folder/entry", {"k": "v"})
    put("deep/er/data/x", {"data": {"large": "x" * 20000}})
    put("sys/policies/acl/app", {"policy": 'path "secret/data/app/*" { capabilities = ["read"] }\n'})
    put("sys/policies/acl/admin", {"policy": '# everything\npath "*" { capabilities = ["read", "list", "sudo"] }'})
    for token in [
        {"id": "tok-app", "policies": ["app"], "ttl": FOREVER, "meta": {"who": "app"}},
        {"id": "tok-periodic", "policies": ["admin"], "period": FOREVER, "no_parent": True},
        {"id": "tok-uses", "policies": ["app"], "ttl": FOREVER, "num_uses": 9},
    ]:
        put("auth/token/create", token)
    server.call("tok-app", "PUT", "cubbyhole/mine", {"k": "only mine"})
    put("sys/rotate", {})
    put("secret/data/after/rotation", {"data": {"epoch": 2}})


def fill_more(server, root):
    """Writes that may be only in the log when the server is killed, and that are only in the changes of the backup."""
    wrapped = server.call(root, "GET", "secret/data/app/db", headers={"X-Vault-Wrap-TTL": FOREVER}.items())
    stable = {"alias": "stable", "version": 4, "expected_previous_version": None}
    server.call(root, "POST", "secret/aliases/app/db", stable)
    server.call(root, "POST", "secret/data/last", {"data": {"written": "last"}})
    return wrapped["wrap_info"]["token"]


def ask(server, root, wrapped):
    reads = [(root, "GET", path) for path in [
        "sys/mounts", "secret/config", "secret/data/app/db", "secret/data/app/db?version=3", "secret/data/app/db?version=2",
        "secret/data/app/db?version=1", "secret/data/app/db?alias=stable", "secret/data/app/db?alias=previous",
        "secret/metadata/app/db", "secret/data/app/deleted", "secret/metadata?list=true", "secret/metadata/app?list=true",
        "secret/data/with%20blank%20", "secret/data/%C3%BCml%C3%A4ut", "secret/data/a%252Fb", "secret/data/UPPER",
        "secret/data/one/two/three/four", "secret/data/many", "secret/metadata/many", "old/app/db", "old?list=true",
        "old/folder/entry", "deep/er/data/x", "sys/policies/acl?list=true", "sys/policies/acl/app", "sys/policies/acl/admin",
        "secret/data/after/rotation", "secret/data/last", "secret/aliases/app/db", "sys/key-status",
    ]]
    reads += [("tok-app", "GET", path) for path in ["secret/data/app/db", "secret/data/many", "cubbyhole/mine"]]
    reads += [("tok-periodic", "GET", "auth/token/lookup-self"), ("tok-uses", "GET", "auth/token/lookup-self")]
    reads += [("tok-app", "GET", "auth/token/lookup-self")]
    answers = []
    for token, method, path in reads:
        status, answer = server.ask(token, method, path)
        answers.append({"token": token, "method": method, "path": path, "status": status, "answer": answer.decode()})
    # A wrapping token unwraps only once, so take the expected contents from the same read, unwrapped.
    inside = next(answer["answer"] for answer in answers if answer["path"] == "secret/data/app/db")
    answers.append({"token": wrapped, "method": "PUT", "path": "sys/wrapping/unwrap", "status": 200, "answer": inside})
    return answers


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as folder:
        main(str(pathlib.Path(sys.argv[1]).resolve()), pathlib.Path(sys.argv[2]), pathlib.Path(folder))
