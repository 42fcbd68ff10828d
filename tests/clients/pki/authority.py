"""Development servers with PKI mounts, and certificate requests. Needs ../logins on the PYTHONPATH."""

import http.client
import json

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, ed25519
from cryptography.hazmat.primitives.serialization import Encoding
from harness import NUMBERS, Process, http_call, port, wait_for

KEY = ec.generate_private_key(ec.SECP256R1())


def start(program):
    address = f"127.0.0.1:{port()}"
    Process(program, "server", "-dev", "-dev-root-token-id=root", f"-dev-listen-address={address}")
    wait_for(lambda: http_call("GET", f"http://{address}/v1/secret/config", headers={"X-Vault-Token": "root"}).ok)
    return address


class Mount:
    def __init__(self, address):
        self.address, self.name = address, f"pki{next(NUMBERS)}"
        self.url = f"http://{address}/v1/{self.name}"
        settings = {"type": "pki", "config": {"default_lease_ttl": "1h", "max_lease_ttl": "900000h"}}
        assert self.request(f"sys/mounts/{self.name}", settings)[0] == 204

    def request(self, path, body):
        connection = http.client.HTTPConnection(self.address, timeout=300)
        connection.request("POST", f"/v1/{path}", json.dumps(body).encode(), {"X-Vault-Token": "root"})
        response = connection.getresponse()
        answer = json.loads(response.read() or "{}")
        connection.close()
        return response.status, answer.get("data") or answer.get("errors")

    def send(self, path, /, **body):
        return self.request(f"{self.name}/{path}", body)

    def write(self, path, /, **body):
        status, data = self.send(path, **body)
        assert status == 200, (path, body, status, data)
        return data

    def root(self, name="Root", **more):
        return self.write("root/generate/internal", **{"common_name": name, "key_type": "ec", "ttl": "9000h"} | more)


def csr(subject, *extensions, key=KEY):
    name = x509.Name.from_rfc4514_string(subject) if isinstance(subject, str) else subject
    builder = x509.CertificateSigningRequestBuilder(name)
    for extension in extensions:
        builder = builder.add_extension(extension, False)
    digest = None if isinstance(key, ed25519.Ed25519PrivateKey) else hashes.SHA256()
    return builder.sign(key, digest).public_bytes(Encoding.PEM).decode()


def parse(data):
    return x509.load_pem_x509_certificate(data["certificate"].encode())


def extension(certificate, kind):
    return next((it.value for it in certificate.extensions if isinstance(it.value, kind)), None)
