//! Names and extensions of a client certificate.

use std::collections::BTreeMap;

use x509_parser::asn1_rs::Any;
use x509_parser::prelude::{AttributeTypeAndValue, FromDer as _, ParsedExtension};

use super::certificate::{Certificate, UNREADABLE};
use super::der;
use super::names::Name;

/// A client's certificate, parsed. Nothing in it is verified.
pub struct Leaf<'a> {
    /// The whole certificate.
    pub certificate: Certificate<'a>,
    /// The last common name of the subject; empty if there is none.
    pub common_name: String,
    pub(super) units: Vec<String>,
    pub(super) organizations: Vec<String>,
    pub(super) dns_names: Vec<String>,
    pub(super) emails: Vec<String>,
    pub(super) uris: Vec<String>,
}

impl<'a> Leaf<'a> {
    /// Parses a certificate from DER.
    ///
    /// # Errors
    /// It is malformed, or a name that roles match cannot be decoded.
    pub fn parse(der: &'a [u8]) -> Result<Self, String> {
        let certificate = Certificate::parse(der)?;
        let (mut dns_names, mut emails, mut uris) = (Vec::new(), Vec::new(), Vec::new());
        for name in &certificate.extensions.names {
            match *name {
                Name::Dns(name) => dns_names.push(name.to_owned()),
                Name::Email(name) => emails.push(name.to_owned()),
                Name::Uri(name) => uris.push(name.to_owned()),
                Name::Ip(_) | Name::Other => {}
            }
        }
        let subject = certificate.parsed.subject();
        let common_name = strings(subject.iter_common_name())?.pop().unwrap_or_default();
        let (units, organizations) =
            (strings(subject.iter_organizational_unit())?, strings(subject.iter_organization())?);
        Ok(Self { certificate, common_name, units, organizations, dns_names, emails, uris })
    }

    /// Returns the alias name: the common name, else the first URI (as in a SPIFFE certificate), else the first DNS
    /// name.
    pub(super) fn alias(&self) -> Option<&String> {
        std::iter::once(&self.common_name).chain(&self.uris).chain(&self.dns_names).find(|name| !name.is_empty())
    }

    /// The value of an extension; empty if it is not a string.
    pub(super) fn extension(&self, oid: &str) -> Option<String> {
        let extension =
            self.certificate.parsed.extensions().iter().find(|extension| extension.oid.to_id_string() == oid)?;
        Some(Any::from_der(extension.value).ok().and_then(|(_, value)| der::string(&value)).unwrap_or_default())
    }

    /// Returns the metadata that identifies this certificate.
    pub(super) fn metadata(&self) -> BTreeMap<String, String> {
        let (mut subject, mut authority) = (&[][..], &[][..]);
        for extension in self.certificate.parsed.extensions() {
            match extension.parsed_extension() {
                ParsedExtension::SubjectKeyIdentifier(id) => subject = id.0,
                ParsedExtension::AuthorityKeyIdentifier(id) => {
                    authority = id.key_identifier.as_ref().map_or(&[][..], |id| id.0)
                }
                _ => {}
            }
        }
        let hex = |id: &[u8]| id.iter().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().join(":");
        BTreeMap::from([
            ("common_name".to_owned(), self.common_name.clone()),
            ("serial_number".to_owned(), self.certificate.parsed.serial.to_string()),
            ("subject_key_id".to_owned(), hex(subject)),
            ("authority_key_id".to_owned(), hex(authority)),
        ])
    }
}

fn strings<'a>(attributes: impl Iterator<Item = &'a AttributeTypeAndValue<'a>>) -> Result<Vec<String>, String> {
    let strings: Option<_> = attributes.map(|attribute| der::string(attribute.attr_value())).collect();
    strings.ok_or_else(|| format!("{UNREADABLE}: its subject has a name in an invalid or unsupported encoding"))
}
