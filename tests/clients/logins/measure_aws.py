"""Compares the AWS logins per second of Keyward and Vault, each with Raft storage and an audit file.

KEYWARD_BIN=… KEYWARD_VAULT=… python measure_aws.py [SECONDS] [CONNECTIONS]

STS is a fixed response on loopback, because moto would be the bottleneck of both.
"""

import asyncio
import base64
import json
import re
import sys
import time

import hvac
from harness import ENVIRONMENT, FOLDER, KEYWARD, Process, file, port, start_vault, wait_for

IDENTITY = (
    b"<GetCallerIdentityResponse><GetCallerIdentityResult><Arn>arn:aws:sts::123456789012:assumed-role/web/one</Arn>"
    b"<UserId>A:one</UserId><Account>123456789012</Account></GetCallerIdentityResult></GetCallerIdentityResponse>"
)


async def read_message(reader):
    head = await reader.readuntil(b"\r\n\r\n")
    return head + await reader.readexactly(int(re.search(rb"(?i)content-length: (\d+)", head)[1]))


async def sts(reader, writer):
    try:
        while await read_message(reader):
            writer.write(
                b"HTTP/1.1 200 OK\r\nContent-Type: text/xml\r\nContent-Length: %d\r\n\r\n%s" % (len(IDENTITY), IDENTITY)
            )
    except (asyncio.IncompleteReadError, ConnectionError, asyncio.CancelledError):
        writer.close()


async def log_in_until(end, root, body):
    (reader, writer), count = await asyncio.open_connection(*root.url.removeprefix("http://").split(":")), 0
    while time.monotonic() < end:
        writer.write(
            b"PUT /v1/auth/aws/login HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Length: %d\r\n\r\n%s" % (len(body), body)
        )
        response = await read_message(reader)
        assert response.startswith(b"HTTP/1.1 200"), response
        count += 1
    writer.close()
    return count


def start_keyward():
    address = f"127.0.0.1:{port()}"
    config = f'data = "{FOLDER}/keyward"\n[listen]\naddress = "{address}"\ntls = "plain"\n[cluster]\nlisten = "127.0.0.1:{port()}"\n'
    Process(KEYWARD, "server", "--config", file(config))
    root = hvac.Client(f"http://{address}")
    wait_for(root.sys.read_seal_status)
    root.token = root.write_data("sys/init")["root_token"]
    wait_for(root.is_authenticated)
    return root


async def main(seconds=8, connections=32):
    server = await asyncio.start_server(sts, "127.0.0.1", 0)
    url = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"
    ENVIRONMENT.update(AWS_EC2_METADATA_DISABLED="true", AWS_ACCESS_KEY_ID="dummy", AWS_SECRET_ACCESS_KEY="dummy")
    request = hvac.aws_utils.generate_sigv4_auth_request("here")
    hvac.aws_utils.SigV4Auth("dummy", "dummy", "x" * 800).add_auth(request)
    parts = {"url": request.url, "body": request.body, "headers": json.dumps(dict(request.headers))}
    body = {f"iam_request_{name}": base64.b64encode(text.encode()).decode() for name, text in parts.items()}
    body = json.dumps(body | {"iam_http_request_method": "POST", "role": "web"}).encode()
    servers = {"Keyward": start_keyward(), "Vault": start_vault()[0]}
    servers["Vault"].sys.enable_audit_device("file", options={"file_path": file()})
    for name, root in servers.items():
        root.sys.enable_auth_method("aws")
        root.auth.aws.configure(endpoint=url, iam_endpoint=url, sts_endpoint=url, iam_server_id_header_value="here")
        for kind in "service", "batch":
            role = {"bound_iam_principal_arn": "arn:aws:iam::123456789012:role/web", "resolve_aws_unique_ids": False}
            root.write_data("auth/aws/role/web", data=role | {"token_type": kind})
            began = time.monotonic()
            counts = await asyncio.gather(*(log_in_until(began + seconds, root, body) for _ in range(connections)))
            print(f"{name}, {kind} tokens: {sum(counts) / (time.monotonic() - began):.0f} logins per second")


if __name__ == "__main__":
    asyncio.run(main(*map(int, sys.argv[1:])))
