//! Names and extensions of a client certificate.

use std::collections::BTreeMap;

use x509_parser::asn1_rs::{Any, Tag};
use x509_parser::prelude::{AttributeTypeAndValue, FromDer as _, GeneralName, ParsedExtension, X509Certificate};

pub(super) const UNREADABLE: &str = "failed to parse certificate";

/// A client's certificate, parsed. Nothing in it is verified.
pub(super) struct Leaf<'a> {
    pub(super) parsed: X509Certificate<'a>,
    pub(super) common_name: String,
    pub(super) units: Vec<String>,
    pub(super) organizations: Vec<String>,
    pub(super) dns_names: Vec<String>,
    pub(super) emails: Vec<String>,
    pub(super) uris: Vec<String>,
}

pub(super) fn parse(der: &[u8]) -> Result<X509Certificate<'_>, &'static str> {
    X509Certificate::from_der(der).map(|(_, parsed)| parsed).map_err(|_| UNREADABLE)
}

impl<'a> Leaf<'a> {
    pub(super) fn parse(der: &'a [u8]) -> Result<Self, String> {
        let parsed = parse(der)?;
        let (mut dns_names, mut emails, mut uris) = (Vec::new(), Vec::new(), Vec::new());
        let alternatives = parsed.subject_alternative_name().map_err(|_| UNREADABLE)?;
        for name in alternatives.iter().flat_map(|names| &names.value.general_names) {
            match name {
                GeneralName::DNSName(name) => dns_names.push((*name).to_owned()),
                GeneralName::RFC822Name(name) => emails.push((*name).to_owned()),
                GeneralName::URI(name) => uris.push((*name).to_owned()),
                _ => {}
            }
        }
        let text = |attribute: &AttributeTypeAndValue<'_>| attribute.as_str().ok().map(str::to_owned);
        let common_name = parsed.subject().iter_common_name().last().and_then(text).unwrap_or_default();
        let units = parsed.subject().iter_organizational_unit().filter_map(text).collect();
        let organizations = parsed.subject().iter_organization().filter_map(text).collect();
        Ok(Self { parsed, common_name, units, organizations, dns_names, emails, uris })
    }

    /// Returns the alias name: the common name, else the first URI (as in a SPIFFE certificate), else the first DNS
    /// name.
    pub(super) fn alias(&self) -> Option<&String> {
        std::iter::once(&self.common_name).chain(&self.uris).chain(&self.dns_names).find(|name| !name.is_empty())
    }

    /// The value of an extension; empty if it is not a string.
    pub(super) fn extension(&self, oid: &str) -> Option<String> {
        let extension = self.parsed.extensions().iter().find(|extension| extension.oid.to_id_string() == oid)?;
        let value = Any::from_der(extension.value).ok().map(|(_, value)| value);
        let text = value.filter(|value| [Tag::Utf8String, Tag::Ia5String, Tag::PrintableString].contains(&value.tag()));
        Some(text.and_then(|text| String::from_utf8(text.data.to_vec()).ok()).unwrap_or_default())
    }

    /// Returns the metadata that identifies this certificate.
    pub(super) fn metadata(&self) -> BTreeMap<String, String> {
        let (mut subject, mut authority) = (&[][..], &[][..]);
        for extension in self.parsed.extensions() {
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
            ("serial_number".to_owned(), self.parsed.serial.to_string()),
            ("subject_key_id".to_owned(), hex(subject)),
            ("authority_key_id".to_owned(), hex(authority)),
        ])
    }
}
