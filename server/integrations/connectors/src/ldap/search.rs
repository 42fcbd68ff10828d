//! Checks and encodes a search, and knows the attributes that are withheld. No I/O.

use bytes::BytesMut;
use keyward_api::execute::{LdapScope, LdapSearch};
use ldap3::asn1::{ASNTag as _, PL, StructureTag, write};

use super::ber::{BOOLEAN, ENUMERATED, OCTET_STRING, SEQUENCE, element, integer};

/// The most entries of a search.
pub const ENTRIES_MAX: u8 = 100;
/// The most attributes that a search names.
pub const ATTRIBUTES_MAX: usize = 64;
/// The longest filter.
pub const FILTER_BYTES_MAX: usize = 4096;
/// The most parentheses within each other in a filter.
pub const FILTER_DEPTH_MAX: usize = 16;

const SEARCH_REQUEST: u8 = 0x63;
const MALFORMED: &str = r"the filter is malformed; in a value, write ( ) * \ as \28 \29 \2a \5c";
/// Asks for no attributes.
const NO_ATTRIBUTES: &str = "1.1";
/// Attributes with passwords, their hashes or keys, in lower case. An access log repeats them in `reqMod` and `reqOld`.
const WITHHELD: &str = "userpassword unicodepwd ms-mcs-admpwd authpassword unixuserpassword userpkcs12 pwdhistory \
    passwordhistory olcrootpw nsslapd-rootpw sambantpassword sambalmpassword sambapasswordhistory ipanthash dbcspwd \
    ntpwdhistory lmpwdhistory supplementalcredentials msds-managedpassword msfve-recoverypassword mslaps-password \
    olcsyncrepl olcdbaclbind olcdbidassertbind oathsecret reqmod reqold nsds5replicacredentials \
    nsmultiplexorcredentials ipatokenotpkey sambacleartextpassword sambapreviouscleartextpassword ntpassword \
    lmpassword mssfu30password trustauthincoming trustauthoutgoing msfve-keypackage mskds-rootkeydata";
const WITHHELD_PREFIXES: [&str; 2] = ["krb", "mslaps-encrypted"];

/// A search that may be sent.
pub struct Search {
    pub(super) request: Vec<u8>,
    pub(super) entries_max: usize,
}

impl Search {
    /// Checks and encodes `search`. Its base is for the egress rule to decide.
    ///
    /// # Errors
    /// A sentence that says what is wrong.
    pub fn new(search: &LdapSearch) -> Result<Self, &'static str> {
        let limit = search.size_limit.map_or(Some(ENTRIES_MAX), |limit| u8::try_from(limit).ok());
        let limit = limit.filter(|limit| (1..=ENTRIES_MAX).contains(limit)).ok_or("size_limit must be 1 to 100")?;
        if search.attributes.len() > ATTRIBUTES_MAX {
            return Err("a search can name at most 64 attributes");
        }
        if !search.attributes.iter().all(|name| name == "*" || name == "+" || is_description(name)) {
            return Err("the name of an attribute is malformed");
        }

        let mut names: Vec<&str> = search.attributes.iter().map(String::as_str).filter(|a| !is_withheld(a)).collect();
        if names.is_empty() && !search.attributes.is_empty() {
            names.push(NO_ATTRIBUTES);
        }

        let scope = match search.scope {
            LdapScope::Base => 0,
            LdapScope::One => 1,
            LdapScope::Sub => 2,
        };

        // Aliases are not dereferenced: they may lead out of the rule's base.
        let dereference = 0;
        let filter = encode_filter(search.filter.trim())?;
        let request = search_request(&search.base, scope, dereference, limit, &filter, &names);
        Ok(Self { request, entries_max: limit.into() })
    }
}

/// Encodes a `SearchRequest` of RFC 4511, 4.5.1. A `size_limit` of 0 means none.
pub(super) fn search_request(
    base: &str,
    scope: u8,
    dereference: u8,
    size_limit: u8,
    filter: &[u8],
    attributes: &[&str],
) -> Vec<u8> {
    let names: Vec<u8> =
        attributes.iter().flat_map(|name| element(OCTET_STRING, &[name.as_bytes()]).to_vec()).collect();
    let parts: [&[u8]; 8] = [
        &element(OCTET_STRING, &[base.as_bytes()]),
        &element(ENUMERATED, &[&[scope]]),
        &element(ENUMERATED, &[&[dereference]]),
        &integer(size_limit.into()),
        // No time limit, and values as well as names.
        &integer(0),
        &element(BOOLEAN, &[&[0]]),
        filter,
        &element(SEQUENCE, &[&names]),
    ];
    element(SEARCH_REQUEST, &parts).to_vec()
}

/// Whether an attribute is neither returned nor tested. An OID is, too: without the schema it may be any attribute.
pub(super) fn is_withheld(description: &str) -> bool {
    let name = description.split(';').next().unwrap_or_default().trim().to_ascii_lowercase();
    name.contains('.')
        || name.starts_with(|first: char| first.is_ascii_digit())
        || WITHHELD.split(' ').any(|withheld| withheld == name)
        || WITHHELD_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

/// A name with options, such as Active Directory's `member;range=0-*`.
fn is_description(text: &str) -> bool {
    text.len() <= 256
        && text.starts_with(|first: char| first.is_ascii_alphanumeric())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._;=*".contains(&byte))
}

pub(super) fn encode_filter(text: &str) -> Result<Vec<u8>, &'static str> {
    let filter = parse_filter(text)?;
    if !tests_only_visible_attributes(&filter) {
        return Err("the filter must name its attributes, not by OID, and must not test a password attribute");
    }
    encode(filter)
}

pub(super) fn parse_filter(text: &str) -> Result<StructureTag, &'static str> {
    // The parser recurses. A value cannot hold a bare parenthesis, so counting them gives the depth.
    let depths = text.bytes().scan(0_usize, |depth, byte| {
        *depth = (*depth + usize::from(byte == b'(')).saturating_sub(usize::from(byte == b')'));
        Some(*depth)
    });
    if text.len() > FILTER_BYTES_MAX || depths.max() > Some(FILTER_DEPTH_MAX) {
        return Err("the filter is longer than 4 KiB, or deeper than 16 levels");
    }
    Ok(ldap3::parse_filter(text).map_err(|()| MALFORMED)?.into_structure())
}

pub(super) fn encode(filter: StructureTag) -> Result<Vec<u8>, &'static str> {
    let mut encoded = BytesMut::new();
    write::encode_into(&mut encoded, filter).map_err(|_| MALFORMED)?;
    Ok(encoded.to_vec())
}

/// A test of a withheld attribute would reveal its value bit by bit. The numbers are those of RFC 4511, 4.5.1.
fn tests_only_visible_attributes(filter: &StructureTag) -> bool {
    let attribute = match (filter.id, &filter.payload) {
        (0..=2, PL::C(filters)) => return filters.iter().all(tests_only_visible_attributes),
        // An extensible match without a type tests every attribute.
        (9, PL::C(parts)) => parts.iter().find(|part| part.id == 2),
        (_, PL::C(parts)) => parts.first(),
        (_, PL::P(_)) => Some(filter),
    };
    let Some(StructureTag { payload: PL::P(name), .. }) = attribute else { return false };
    str::from_utf8(name).is_ok_and(|name| !is_withheld(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_cannot_test_a_withheld_attribute() {
        for filter in ["cn=a", r"(&(cn=a\28*)(!(sn>=b))(|(mail=*)(memberOf:1.2.840.113556.1.4.1941:=userPassword)))"] {
            assert!(encode_filter(filter).is_ok(), "{filter}");
        }
        for filter in [
            "(userPassword=*)",
            "(USERPASSWORD;binary=a)",
            "(2.5.4.35=a)",
            "(&(cn=a)(!(|(unicodePwd>=a))))",
            "(krbPrincipalKey=a*)",
            "(reqMod=userPassword:= a*)",
            "(olcSyncrepl=*credentials=a*)",
            "(ms-Mcs-AdmPwd~=a)",
            "(userPassword:2.5.13.18:=a)",
            "(:2.5.13.18:=a)",
            "(:dn:2.5.13.18:=a)",
        ] {
            assert!(encode_filter(filter).unwrap_err().contains("password attribute"), "{filter}");
        }
        for filter in ["", "(cn=a", "(cn=a)(sn=b)", "(cn=a(b)", &"(!".repeat(2000)] {
            assert!(encode_filter(filter).is_err(), "{filter}");
        }
    }
}
