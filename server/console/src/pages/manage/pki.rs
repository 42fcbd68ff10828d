//! Issuers, roles, certificates and ACME accounts of the PKI engine.
//!
//! Each is declared as a `Kind`, from which `manage` builds its list, its page and its forms. In a path, `{mount}`
//! stands for the engine, `{name}` for the object's name and `{object}` for the object's own path.

use keyward_model::Timestamp;
use serde_json::Value;
use x509_parser::extensions::GeneralName;
use x509_parser::pem::parse_x509_pem;

use super::Kind;
use super::field::{Field, OTHERS};
use super::form::{Form, Scope, Submission, Verb};
use crate::context::Context;
use crate::pages::access::listing::texts;
use crate::reply::Outcome;

pub(super) const KINDS: &[Kind] = &[ISSUERS, ROLES, CERTIFICATES, ACME_ACCOUNTS];

const KEY_TYPES: &[(&str, &str)] = &[("ec", "ECDSA"), ("rsa", "RSA"), ("ed25519", "Ed25519")];
const KEY_TYPE: Field = Field::choice("key_type", "Type of key", KEY_TYPES);
const COMMON_NAME: Field = Field::text("common_name", "Common name").required();
const CSR: Field = Field::lines("csr", "Signing request (PEM)").required();
const TTL: Field = Field::duration("ttl", "Lifetime");
const DOMAINS: Field = Field::list("allowed_domains", "Domains").hint("Separated by commas.");
const SUBDOMAINS: Field = Field::flag("allow_subdomains", "Allow names below them");
const BARE_DOMAINS: Field = Field::flag("allow_bare_domains", "Allow the domains themselves");
const WILDCARDS: Field = Field::flag("allow_wildcard_certificates", "Allow wildcards");
const LOCALHOST: Field = Field::flag("allow_localhost", "Allow localhost");
const IP_ADDRESSES: Field = Field::flag("allow_ip_sans", "Allow IP addresses");
const MAX_TTL: Field = Field::duration("max_ttl", "Longest lifetime");
const ISSUED: &[(&str, &str)] = &[
    ("Certificate", "/data/certificate"),
    ("Private key", "/data/private_key"),
    ("Issuer", "/data/issuing_ca"),
    ("Serial number", "/data/serial_number"),
];
const OF_MOUNT: Form = Form { scope: Scope::List, ..Form::ACTION };
const SETTINGS: Form = Form { verb: Verb::Replace, ..OF_MOUNT };

const ISSUERS: Kind = Kind {
    id: "pki-issuer",
    title: "Issuers",
    engines: &["pki"],
    folder: "{mount}/issuers",
    object_folder: Some("{mount}/issuer"),
    columns: &[("Label", "/issuer_name"), ("Subject", "/subject"), ("Expires", "/expires")],
    describe,
    forms: &[
        Form {
            id: "root",
            label: "New root",
            path: "{mount}/root/generate/internal",
            advice: "An issuer signs certificates with a key that stays on the server. The command keyward pki init \
                     creates a root, an intermediate and a role at once.",
            fields: &[
                COMMON_NAME,
                Field::text("issuer_name", "Label"),
                KEY_TYPE,
                Field::text("not_after", "Expires").hint("Such as 2040-01-01T00:00:00Z.").required(),
                OTHERS,
            ],
            done: "The root is created.",
            shows: &[("Certificate", "/data/certificate")],
            ..OF_MOUNT
        },
        Form {
            id: "request",
            label: "New intermediate",
            path: "{mount}/intermediate/generate/internal",
            advice: "Have another issuer sign the request, then import the certificate.",
            fields: &[COMMON_NAME, KEY_TYPE, OTHERS],
            done: "The key is created.",
            shows: &[("Signing request", "/data/csr")],
            ..OF_MOUNT
        },
        Form {
            id: "import",
            label: "Import",
            path: "{mount}/issuers/import/bundle",
            fields: &[Field::lines("pem_bundle", "Certificates and keys (PEM)").required()],
            done: "The bundle is imported.",
            ..OF_MOUNT
        },
        Form {
            id: "urls",
            label: "Addresses",
            path: "{mount}/config/urls",
            advice: "New certificates name these addresses.",
            fields: &[
                Field::list("crl_distribution_points", "CRL"),
                Field::list("ocsp_servers", "OCSP"),
                Field::list("issuing_certificates", "Certificate of the issuer"),
                OTHERS,
            ],
            ..SETTINGS
        },
        Form { verb: Verb::Patch, fields: &[Field::text("issuer_name", "Label"), OTHERS], ..Form::EDIT },
        Form {
            id: "default",
            label: "Make default",
            path: "{mount}/config/issuers",
            advice: "It signs from now on for every role that names no other issuer.",
            command: "write MOUNT/config/issuers default=ISSUER",
            handler: Some(|context, submission| Box::pin(send_name(context, submission, "default"))),
            ..Form::ACTION
        },
        Form {
            id: "sign",
            label: "Sign an intermediate",
            path: "{object}/sign-intermediate",
            advice: "The holder of its key can then issue certificates for any name.",
            fields: &[CSR, COMMON_NAME, TTL, OTHERS],
            done: "The intermediate is signed.",
            shows: ISSUED,
            ..Form::ACTION
        },
        Form {
            advice: "Its certificates stay valid, but it no longer publishes their revocations.",
            is_destructive: true,
            ..Form::DELETE
        },
    ],
    ..Kind::DEFAULT
};

const ROLES: Kind = Kind {
    id: "pki-role",
    title: "Roles",
    engines: &["pki"],
    folder: "{mount}/roles",
    columns: &[("Domains", "/allowed_domains"), ("Key", "/key_type"), ("Lifetime", "/ttl"), ("Issuer", "/issuer_ref")],
    forms: &[
        Form {
            label: "New role",
            advice: "A role limits the names and the lifetime of certificates.",
            fields: &[
                DOMAINS,
                SUBDOMAINS,
                BARE_DOMAINS,
                WILDCARDS,
                LOCALHOST,
                IP_ADDRESSES,
                KEY_TYPE,
                TTL,
                MAX_TTL,
                OTHERS,
            ],
            ..Form::NEW
        },
        Form {
            id: "issue",
            label: "Issue",
            path: "{mount}/issue/{name}",
            advice: "The private key is shown once, and is not stored.",
            fields: &[COMMON_NAME, Field::text("alt_names", "Other names").hint("Separated by commas."), TTL, OTHERS],
            done: "The certificate is issued.",
            shows: ISSUED,
            ..Form::ACTION
        },
        Form {
            id: "sign",
            label: "Sign a request",
            path: "{mount}/sign/{name}",
            fields: &[CSR, TTL, OTHERS],
            done: "The certificate is issued.",
            shows: ISSUED,
            ..Form::ACTION
        },
        Form {
            verb: Verb::Patch,
            fields: &[DOMAINS, SUBDOMAINS, BARE_DOMAINS, WILDCARDS, LOCALHOST, IP_ADDRESSES, TTL, MAX_TTL, OTHERS],
            ..Form::EDIT
        },
        Form { advice: "Its certificates stay valid.", ..Form::DELETE },
    ],
    ..Kind::DEFAULT
};

const CERTIFICATES: Kind = Kind {
    id: "pki-certificate",
    title: "Certificates",
    engines: &["pki"],
    folder: "{mount}/certs",
    object_folder: Some("{mount}/cert"),
    columns: &[("Subject", "/subject"), ("Expires", "/expires"), ("Revoked", "/revocation_time_rfc3339")],
    describe,
    forms: &[Form {
        id: "revoke",
        label: "Revoke",
        path: "{mount}/revoke",
        advice: "A certificate is valid until it expires or is revoked. A revocation cannot be undone.",
        done: "The certificate is revoked.",
        command: "pki revoke {name}",
        handler: Some(|context, submission| Box::pin(send_name(context, submission, "serial_number"))),
        ..Form::ACTION
    }],
    ..Kind::DEFAULT
};

const ACME_ACCOUNTS: Kind = Kind {
    id: "pki-acme",
    title: "ACME accounts",
    engines: &["pki"],
    folder: "{mount}/acme/mgmt/account/keyid",
    columns: &[("Contacts", "/contacts"), ("Status", "/status"), ("Directory", "/directory")],
    forms: &[
        Form {
            id: "settings",
            label: "ACME settings",
            path: "{mount}/config/acme",
            advice: "With ACME, a client needs no token for the certificate of a name that it controls. Set the \
                     address first.",
            fields: &[
                Field::flag("enabled", "Enabled"),
                Field::text("default_directory_policy", "Default directory")
                    .hint("role:NAME, forbid, or sign-verbatim for any name."),
                Field::list("allowed_roles", "Roles with a directory"),
                Field::choice(
                    "eab_policy",
                    "Binding keys",
                    &[
                        ("not-required", "Optional"),
                        ("new-account-required", "Required of new accounts"),
                        ("always-required", "Required of all accounts"),
                    ],
                ),
                OTHERS,
            ],
            ..SETTINGS
        },
        Form {
            id: "address",
            label: "Address",
            path: "{mount}/config/cluster",
            fields: &[Field::text("path", "URL of this engine").hint("Such as https://keyward.example.com/v1/pki.")],
            ..SETTINGS
        },
        Form {
            id: "binding",
            label: "New binding key",
            path: "{mount}/acme/new-eab",
            advice: "One client can create an account in the default directory with it.",
            done: "The key is created.",
            shows: &[("Key id", "/data/id"), ("HMAC key", "/data/key")],
            ..OF_MOUNT
        },
        Form {
            advice: "A revoked account gets no more certificates. Those that it has stay valid.",
            fields: &[Field::choice("status", "Status", &[("valid", "Valid"), ("revoked", "Revoked")])],
            ..Form::EDIT
        },
    ],
    ..Kind::DEFAULT
};

/// For a route that takes the object's name as a parameter.
async fn send_name(context: &Context, mut submission: Submission, parameter: &'static str) -> Outcome {
    submission.body[parameter] = submission.target.name.as_str().into();
    submission.finish(context).await
}

/// Adds the subject, issuer, end and names from the object's PEM certificate, so that lists and pages can show them.
fn describe(object: &mut Value) {
    let pem = object["certificate"].as_str().and_then(|pem| Some(parse_x509_pem(pem.as_bytes()).ok()?.1));
    let Some(certificate) = pem.as_ref().and_then(|pem| pem.parse_x509().ok()) else { return };
    if let Some(chain) = object.get_mut("ca_chain") {
        *chain = texts(chain).concat().into();
    }

    object["subject"] = certificate.subject().to_string().into();
    object["signed_with"] = certificate.issuer().to_string().into();
    object["expires"] = Timestamp(0).plus_seconds(certificate.validity().not_after.timestamp()).rfc3339().into();

    if let Ok(Some(names)) = certificate.subject_alternative_name() {
        let text = |name: &GeneralName<'_>| match name {
            GeneralName::DNSName(name) | GeneralName::RFC822Name(name) | GeneralName::URI(name) => (*name).to_owned(),
            GeneralName::IPAddress([a, b, c, d]) => format!("{a}.{b}.{c}.{d}"),
            other => other.to_string(),
        };
        object["names"] = names.value.general_names.iter().map(text).collect();
    }
}
