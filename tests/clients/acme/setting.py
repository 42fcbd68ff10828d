"""A mount that `keyward pki init example.test -acme` has made, and a name server for it. All is on loopback.

VAULT_ADDR and VAULT_TOKEN name the server. Every name resolves to HOST, whose ports 80 and 443 must be free.
The working directory has a file for each name with TXT records.
"""

import http.client
import json
import os
import socket
import socketserver
import struct
import threading
import time
from pathlib import Path

ADDRESS, HOST = os.environ["VAULT_ADDR"], os.environ["HOST"]
ACME = f"{ADDRESS}/v1/pki/acme/"
ALIASES = {}
A, CNAME, TXT = 1, 5, 16


def send(method, url, body=None, headers=None):
    assert url.startswith(ADDRESS + "/"), url
    connection = http.client.HTTPConnection(ADDRESS.removeprefix("http://"))
    connection.request(method, url.removeprefix(ADDRESS), None if body is None else json.dumps(body), headers or {})
    response = connection.getresponse()
    response.text = response.read().decode()
    response.json = json.loads(response.text) if response.text.startswith("{") else {}
    connection.close()
    return response


def admin(method, path, **body):
    response = send(method, f"{ADDRESS}/v1/pki/{path}", body or None, {"X-Vault-Token": os.environ["VAULT_TOKEN"]})
    assert response.status < 300, (path, response.text)
    return response.json.get("data")


def wait_for(poll):
    for _ in range(1500):
        if found := poll():
            return found
        time.sleep(0.1)
    raise TimeoutError


def serve(server):
    threading.Thread(target=server.serve_forever, daemon=True).start()


def answer(query, bytes_max):
    labels, at = [], 12
    while query[at]:
        labels.append(query[at + 1 : at + 1 + query[at]].decode())
        at += 1 + query[at]
    name, kind, records = ".".join(labels), query[at + 2], []
    if name in ALIASES:
        kind, records = (CNAME, [b"".join(counted(label) for label in [*ALIASES[name].split("."), ""])])
    elif kind == A:
        records = [socket.inet_aton(HOST)]
    elif kind == TXT and Path(name).is_file():
        records = [counted(text) for text in Path(name).read_text().split()]
    answers = b"".join(struct.pack(">HHHIH", 0xC00C, kind, 1, 0, len(data)) + data for data in records)
    flags, count, answers = (0x8380, 0, b"") if len(answers) > bytes_max else (0x8180, len(records), answers)
    return query[:2] + struct.pack(">5H", flags, 1, count, 0, 0) + query[12 : at + 5] + answers


def counted(text):
    return bytes([len(text)]) + text.encode()


class OverUdp(socketserver.DatagramRequestHandler):
    def handle(self):
        self.wfile.write(answer(self.packet, 400))


class OverTcp(socketserver.StreamRequestHandler):
    def handle(self):
        reply = answer(self.rfile.read(int.from_bytes(self.rfile.read(2))), 60_000)
        self.wfile.write(len(reply).to_bytes(2) + reply)


def start_name_server():
    """Returns None if the port that the system chose for TCP is taken for UDP."""
    tcp = socketserver.ThreadingTCPServer((HOST, 0), OverTcp)
    try:
        serve(socketserver.UDPServer(tcp.server_address, OverUdp))
    except OSError:
        tcp.server_close()
        return None
    serve(tcp)
    return f"{HOST}:{tcp.server_address[1]}"


def start():
    """Returns the address of the name server."""
    socketserver.TCPServer.allow_reuse_address = True
    resolver = wait_for(start_name_server)
    admin("POST", "config/acme", dns_resolver=resolver, challenge_permitted_ip_ranges=[HOST])
    admin("POST", "config/urls", ocsp_servers=[])
    return resolver
