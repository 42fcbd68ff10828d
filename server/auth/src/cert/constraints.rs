//! Name constraints (RFC 5280, 4.2.1.10): the subject alternative names that a CA may certify.

use std::net::IpAddr;

use x509_parser::asn1_rs::Tag;

use super::der;
use super::names::{Mailbox, Name, is_domain, uri_domain};
use crate::text::quoted;

/// The `nameConstraints` extension of a CA.
#[derive(Default)]
pub(super) struct NameConstraints<'a> {
    permitted: Vec<Subtree<'a>>,
    excluded: Vec<Subtree<'a>>,
    /// Some constraints are of a form that is not applied.
    pub(super) has_other_forms: bool,
}

/// A constraint, or a name in the form in which it is compared with one.
enum Subtree<'a> {
    Dns(&'a str),
    Uri(&'a str),
    Email { local: Option<String>, domain: &'a str },
    Ip { address: &'a [u8], mask: &'a [u8] },
}

impl<'a> NameConstraints<'a> {
    /// Parses the extension's value. `x509_parser` would take a malformed list for an absent one.
    pub(super) fn parse(extension: &'a [u8]) -> Option<Self> {
        let mut constraints = Self::default();
        for list in der::sequence(extension)? {
            let subtrees = match der::context_tag(&list)? {
                0 => &mut constraints.permitted,
                1 => &mut constraints.excluded,
                _ => return None,
            };
            for subtree in der::elements(list.data)? {
                match Name::parse(der::elements(der::content(&subtree, Tag::Sequence)?)?.first()?)? {
                    Name::Other => constraints.has_other_forms = true,
                    base => subtrees.push(Subtree::of_constraint(base)?),
                }
            }
        }
        (constraints.count() > 0 || constraints.has_other_forms).then_some(constraints)
    }

    pub(super) fn count(&self) -> usize {
        self.permitted.len() + self.excluded.len()
    }

    /// Checks one name. Permitted subtrees restrict only the names of their own form.
    pub(super) fn check(&self, name: Name<'_>) -> Result<(), String> {
        if name == Name::Other {
            return Ok(());
        }
        let refuse = |why: &str| Err(format!("the name {} {why}", describe(name)));
        let Some(name) = Subtree::of_name(name) else { return refuse("has no domain that can be compared with") };
        let mut permitted = self.permitted.iter().filter_map(|subtree| subtree.matches(&name, is_within)).peekable();
        if permitted.peek().is_some() && !permitted.any(|is_match| is_match) {
            return refuse("is not permitted by");
        }
        if self.excluded.iter().any(|subtree| subtree.matches(&name, overlaps) == Some(true)) {
            return refuse("is excluded by");
        }
        Ok(())
    }
}

impl<'a> Subtree<'a> {
    fn of_constraint(base: Name<'a>) -> Option<Self> {
        let is_valid = |domain: &str| domain != "." && is_domain(domain.strip_prefix('.').unwrap_or(domain));
        match base {
            Name::Dns(domain) => is_valid(domain).then_some(Self::Dns(domain)),
            Name::Uri(domain) => (is_valid(domain) && domain.parse::<IpAddr>().is_err()).then_some(Self::Uri(domain)),
            Name::Email(address) if address.contains('@') => Self::of_name(base),
            Name::Email(domain) => is_valid(domain).then_some(Self::Email { local: None, domain }),
            Name::Ip(range) => {
                let (address, mask) = range.split_at(range.len() / 2);
                let bits = mask.iter().flat_map(|byte| (0..8).map(move |bit| (byte << bit) & 0x80 == 0));
                (matches!(range.len(), 8 | 32) && bits.is_sorted()).then_some(Self::Ip { address, mask })
            }
            Name::Other => None,
        }
    }

    fn of_name(name: Name<'a>) -> Option<Self> {
        match name {
            Name::Dns(domain) => is_domain(domain).then_some(Self::Dns(domain)),
            Name::Uri(uri) => uri_domain(uri).map(Self::Uri),
            Name::Email(address) => {
                Mailbox::parse(address).map(|Mailbox { local, domain }| Self::Email { local: Some(local), domain })
            }
            Name::Ip(address) => Some(Self::Ip { address, mask: &[] }),
            Name::Other => None,
        }
    }

    /// Whether this constraint matches `name`; `None` if the two are of different forms.
    fn matches(&self, name: &Subtree<'_>, compare_domains: fn(&str, &str) -> bool) -> Option<bool> {
        Some(match (self, name) {
            (Self::Dns(base), Subtree::Dns(domain))
            | (Self::Uri(base), Subtree::Uri(domain))
            | (Self::Email { local: None, domain: base }, Subtree::Email { domain, .. }) => {
                compare_domains(domain, base)
            }
            (Self::Email { local: only, domain: base }, Subtree::Email { local, domain }) => {
                only == local && base.eq_ignore_ascii_case(domain)
            }
            (Self::Ip { address: network, mask }, Subtree::Ip { address, .. }) => {
                network.len() == address.len()
                    && network.iter().zip(*address).zip(*mask).all(|((a, b), mask)| (a ^ b) & mask == 0)
            }
            _ => return None,
        })
    }
}

/// Whether `domain` is `base` or below it. A base with a leading dot has only the names below it. As in Go, this also
/// holds for URIs and email addresses, where RFC 5280 has a base without a dot stand for one host.
fn is_within(domain: &str, base: &str) -> bool {
    let split = domain.len().checked_sub(base.len()).and_then(|at| domain.split_at_checked(at));
    split.is_some_and(|(labels, suffix)| {
        let is_at_label = base.is_empty() || base.starts_with('.') || labels.is_empty() || labels.ends_with('.');
        is_at_label && suffix.eq_ignore_ascii_case(base)
    })
}

/// Whether `domain` is within `base`, or is a wildcard that stands for it.
fn overlaps(domain: &str, base: &str) -> bool {
    let parents = domain.split_once('.').zip(base.split_once('.'));
    is_within(domain, base)
        || domain.starts_with('*') && parents.is_some_and(|((_, one), (_, other))| one.eq_ignore_ascii_case(other))
}

fn describe(name: Name<'_>) -> String {
    match name {
        Name::Email(text) | Name::Dns(text) | Name::Uri(text) => quoted(text),
        Name::Ip(bytes) => {
            let address = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
            quoted(&address.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok())
        }
        Name::Other => String::new(),
    }
}
