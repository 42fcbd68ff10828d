"""Measures LDAP logins and identity tokens of Keyward and Vault, both with TLS, Raft and an audit file.

KEYWARD_BIN=… python measure_identity.py [SECONDS]
"""

import asyncio
import itertools
import json
import os
import pathlib
import re
import ssl
import sys
import time

from directories import PASSWORD, Slapd, Vault, group, person
from harness import CA, FOLDER, Node

CONNECTIONS = 32
USERS = [f"user{number}" for number in range(64)]


def processor_seconds(server):
    fields = pathlib.Path(f"/proc/{server.process.pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def request(verb, path, token="", body=""):
    head = f"{verb} /v1/{path} HTTP/1.1\r\nHost: 127.0.0.1\r\nX-Vault-Token: {token}\r\nContent-Length: {len(body)}"
    return f"{head}\r\n\r\n{body}".encode()


async def measure(server, requests, seconds):
    async def send(reader, writer):
        count = 0
        while time.monotonic() < start + seconds:
            writer.write(next(requests))
            head = await reader.readuntil(b"\r\n\r\n")
            body = await reader.readexactly(int(re.search(rb"(?i)content-length: (\d+)", head)[1]))
            assert head.startswith(b"HTTP/1.1 200"), body
            count += 1
        writer.close()
        return count

    tls, port = ssl.create_default_context(cafile=CA.files[0]), int(server.url.rpartition(":")[2])
    connections = [await asyncio.open_connection("127.0.0.1", port, ssl=tls) for _ in range(CONNECTIONS)]
    start, used = time.monotonic(), processor_seconds(server)
    count = sum(await asyncio.gather(*(send(*connection) for connection in connections)))
    return f"{count / (time.monotonic() - start):6.0f}/s {(processor_seconds(server) - used) / count * 1e6:6.0f} µs of processor time"


def main(seconds=4):
    slapd, vault = Slapd("".join(map(person, USERS)) + group("dev", *USERS)), Vault()
    vault.write("sys/audit/file", type="file", options={"file_path": str(FOLDER / "audit")})
    for product, server in ("Vault", vault), ("Keyward", Node()):
        server.write("sys/auth/ldap", type="ldap")
        server.write("auth/ldap/config", **slapd.config)
        server.write("auth/ldap/groups/dev", policies="tokens")
        server.write("sys/policies/acl/tokens", policy='path "identity/oidc/token/*" { capabilities = ["read"] }')
        client, body = server.client(), json.dumps({"password": PASSWORD})
        tokens = [client.auth.ldap.login(user, PASSWORD)["auth"]["client_token"] for user in USERS]
        workloads = {"LDAP login": [request("POST", f"auth/ldap/login/{user}", body=body) for user in USERS]}
        for name in "RS256", "ES256":
            server.write(f"identity/oidc/key/{name}", algorithm=name, allowed_client_ids="*")
            server.write(f"identity/oidc/role/{name}", key=name)
            workloads[f"{name} token"] = [request("GET", f"identity/oidc/token/{name}", token) for token in tokens]
        for name, requests in workloads.items():
            print(f"{product:8}{name:24}", asyncio.run(measure(server, itertools.cycle(requests), float(seconds))))


if __name__ == "__main__":
    main(*sys.argv[1:])
