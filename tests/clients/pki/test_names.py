"""Random roles and requests, sent to Keyward and to Vault: whatever Keyward issues, Vault issues with the same names."""

import collections
import ipaddress
import os
import random
import unittest

from authority import Mount, csr, extension, parse, start
from cryptography import x509
from cryptography.x509.oid import NameOID
from harness import KEYWARD, program

SEED = int(os.environ.get("KEYWARD_SEED", "1"))
ROLES = 1000 if os.environ.get("KEYWARD_LONG") else 50
REQUESTS = 12

DOMAINS = ["a.com", "a.com", "b.a.com", "A.com", "b.org", "localhost", "localdomain", "com", "xn--9ca.com"]
PATTERNS = [*DOMAINS, "*.a.com", "w*.a.com", "*a.com", "*", "*@a.com", "u@a.com", "", ".a.com", "w.*.com", "é.com"]
FRONTS = ["", "w.", "w.", "x.w.", "*.", "u@", "W."]
ODD_FRONTS = "x w*. *w. w*w. **. *.*. w.*. -w. w-*. w_. . w.. u@w. u@*. *@ u@v@ @ é. xn--9ca. xn--a-. xn--. xn--0.".split()
ODD_FRONTS += ["w w.", " ", "w\0.", "w" * 63 + ".", "w" * 64 + ".", "w." * 125, "*"]
ODD_ENDS = [".", "..", ".b.org", "x", " ", "\n", "@b.org", ".*"]
URIS = ["spiffe://a.com/w", "spiffe://b.org/w", "spiffe://a.com.b.org/", "urn:a:b", "https://u@w.a.com:1/?q#f"]
ODD_URIS = ["SPIFFE://a.com/w", "a://b../", "a://[::1]/", "a://10.0.0.1/", "a://a.com/%zz", "a://a.com/ w", "w", ":w"]
IPS = ["10.0.0.1", "192.0.2.1", "::1", "::ffff:10.0.0.1"]
OTHERS = [("1.2.3", "u@a.com"), ("1.2.3", "v"), ("1.2.4", "v")]
IDS = ["one", "One", "only", "two"]
FLAGS = {
    "allow_any_name": 0.2,
    "allow_bare_domains": 0.7,
    "allow_subdomains": 0.7,
    "allow_glob_domains": 0.5,
    "allow_localhost": 0.5,
    "allow_wildcard_certificates": 0.7,
    "allow_ip_sans": 0.7,
    "enforce_hostnames": 0.6,
    "require_cn": 0.5,
    "use_csr_common_name": 0.7,
    "use_csr_sans": 0.7,
}
CONSTRAINTS = {
    "default": {},
    "permits": {
        "permitted_dns_domains": "a.com,.b.org",
        "permitted_ip_ranges": "10.0.0.0/8",
        "permitted_email_addresses": "a.com,u@b.org",
        "permitted_uri_domains": "a.com",
    },
    "excludes": {"excluded_dns_domains": "w.a.com", "excluded_ip_ranges": "10.0.0.0/8"},
}


class Generator(random.Random):
    def some(self, choices, chance=0.12):
        return self.sample(choices, self.randint(1, 2)) if self.random() < chance else []

    def role(self):
        return {name: self.random() < chance for name, chance in FLAGS.items()} | {
            "key_type": "ec",
            "no_store": True,
            "issuer_ref": self.choice(["default"] * 4 + list(CONSTRAINTS)),
            "allowed_domains": self.sample(PATTERNS, 5),
            "allowed_uri_sans": self.some(["*", "spiffe://a.com/*", "*://*a.com*", "urn:a:b"], 0.8),
            "allowed_other_sans": self.choice([[], ["*"], ["1.2.3;utf8:*"], ["1.2.3;UTF-8:*@a.com", "1.2.4;utf8:v"]]),
            "allowed_serial_numbers": self.some(["*", "one", "on*"], 0.8),
            "allowed_user_ids": self.some(["*", "one", "on*"], 0.8),
            "cn_validations": self.choice(["email,hostname"] * 4 + ["email", "hostname", "disabled"]),
            "serial_number_source": self.choice(["json", "json-csr"]),
        }

    def name(self):
        front = self.choice(ODD_FRONTS if self.random() < 0.25 else FRONTS)
        return front + self.choice(DOMAINS) + (self.choice(ODD_ENDS) if self.random() < 0.08 else "")

    def request(self):
        body = {
            "common_name": self.name() if self.random() < 0.85 else "",
            "exclude_cn_from_sans": self.random() < 0.2,
            "alt_names": ",".join(self.some([self.name(), self.name()], 0.3)),
            "ip_sans": self.some(IPS),
            "uri_sans": self.some(URIS * 2 + ODD_URIS),
            "other_sans": [f"{oid};utf8:{text}" for oid, text in self.some(OTHERS)],
            "serial_number": "".join(self.some(IDS)[:1]),
            "user_ids": self.some(IDS),
        }
        return ("issue", body) if self.random() < 0.4 else ("sign", body | {"csr": self.csr()})

    def csr(self):
        subject = [(NameOID.COMMON_NAME, name[-60:]) for name in self.some([self.name(), self.name()], 0.8)]
        subject += [(oid, text) for oid in (NameOID.SERIAL_NUMBER, NameOID.USER_ID) for text in self.some(IDS)]
        names = [x509.IPAddress(ipaddress.ip_address(ip)) for ip in self.some(IPS)]
        names += [x509.UniformResourceIdentifier(uri) for uri in self.some(URIS * 2 + ODD_URIS)]
        for name in self.some([self.name(), self.name()], 0.5):
            kind = x509.RFC822Name if ("@" in name) == (self.random() < 0.9) else x509.DNSName
            names.append(kind._init_without_validation(name))
        for oid, text in self.some(OTHERS):
            names.append(x509.OtherName(x509.ObjectIdentifier(oid), bytes([12, len(text)]) + text.encode()))
        subject = x509.Name([x509.NameAttribute(*attribute) for attribute in subject])
        return csr(subject, *([x509.SubjectAlternativeName(names)] if names else []))


def names_of(data):
    certificate = parse(data)
    return certificate.subject.public_bytes(), set(extension(certificate, x509.SubjectAlternativeName) or [])


class Names(unittest.TestCase):
    def test_no_name_that_vault_refuses(self):
        mounts = [Mount(start(server)) for server in (program("vault", "KEYWARD_VAULT"), KEYWARD)]
        for mount in mounts:
            for name, constraints in CONSTRAINTS.items():
                mount.root(f"Root {name}", issuer_name=name if constraints else "plain", **constraints)
        generator, issued = Generator(SEED), collections.Counter()
        for _ in range(ROLES):
            role = generator.role()
            self.assertEqual(*(mount.write("roles/r", **role) for mount in mounts))
            for route, body in (generator.request() for _ in range(REQUESTS)):
                (their_status, theirs), (status, ours) = (mount.send(f"{route}/r", **body) for mount in mounts)
                issued.update(vault=their_status == 200, keyward=status == 200)
                if status == 200:
                    case = f"seed {SEED}: {role} {route} {body}"
                    self.assertEqual(their_status, 200, f"{theirs} {case}")
                    self.assertEqual(names_of(ours), names_of(theirs), case)
        # Only malformed names may be refused in addition.
        self.assertGreater(issued["keyward"], max(ROLES, 0.9 * issued["vault"]), issued)
