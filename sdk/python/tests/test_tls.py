import ssl
import threading
from datetime import datetime

import pytest
from conftest import REFERENCE, TOKEN, Server
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

import keyward


def issue(name, issuer, issuer_key, extension):
    key = ec.generate_private_key(ec.SECP256R1())
    certificate = x509.CertificateBuilder(
        x509.Name.from_rfc4514_string(f"CN={issuer}"),
        x509.Name.from_rfc4514_string(f"CN={name}"),
        key.public_key(),
        1,
        datetime(2020, 1, 1),
        datetime(2120, 1, 1),
    ).add_extension(extension, critical=False)
    return key, certificate.sign(issuer_key, SHA256()).public_bytes(Encoding.PEM)


@pytest.fixture
def read(tmp_path):
    """Reads from a server with the common name `keyward.test`, and trusts only its intermediate authority."""

    def read(extension):
        root_key = ec.generate_private_key(ec.SECP256R1())
        issuer_key, issuer = issue("issuer", "root", root_key, x509.BasicConstraints(True, None))
        key, certificate = issue("keyward.test", "issuer", issuer_key, extension)
        file = tmp_path / "server.pem"
        file.write_bytes(certificate + key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()))
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(file)
        trust = {"ca_cert_pem": issuer.decode(), "tls_server_name": "keyward.test"}
        with Server() as server:
            server.socket = context.wrap_socket(server.socket, server_side=True)
            threading.Thread(target=server.serve_forever, args=(0.005,), daemon=True).start()
            address = server.url.replace("http", "https")
            try:
                with keyward.Client(address, login=keyward.Token(TOKEN), cache_ttl_seconds=0, **trust) as client:
                    return client.get(REFERENCE)
            finally:
                server.shutdown()

    return read


def test_an_intermediate_authority_can_be_trusted(read):
    assert read(x509.SubjectAlternativeName([x509.DNSName("keyward.test")])).version == 1


def test_a_common_name_does_not_identify_a_server(read):
    with pytest.raises(keyward.UnavailableError, match="Hostname mismatch"):
        read(x509.BasicConstraints(False, None))
