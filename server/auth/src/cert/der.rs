//! The DER values that certificates and their extensions consist of.

use x509_parser::asn1_rs::{Any, Class, FromDer as _, Tag};

/// Returns the elements of the SEQUENCE that `der` encodes.
pub(super) fn sequence(der: &[u8]) -> Option<Vec<Any<'_>>> {
    let (rest, value) = Any::from_der(der).ok()?;
    elements(content(&value, Tag::Sequence).filter(|_| rest.is_empty())?)
}

/// Splits the content of a constructed value.
pub(super) fn elements(mut content: &[u8]) -> Option<Vec<Any<'_>>> {
    let mut elements = Vec::new();
    while !content.is_empty() {
        let (rest, element) = Any::from_der(content).ok()?;
        elements.push(element);
        content = rest;
    }
    Some(elements)
}

/// Returns the content of a value if it has this universal type.
pub(super) fn content<'a>(value: &Any<'a>, tag: Tag) -> Option<&'a [u8]> {
    (value.class() == Class::Universal && value.tag() == tag).then_some(value.data)
}

/// Returns the number of a context-specific tag.
pub(super) fn context_tag(value: &Any<'_>) -> Option<u32> {
    (value.class() == Class::ContextSpecific).then_some(value.tag().0)
}

/// Returns the encoded OID and the value of each attribute of a distinguished name. `x509_parser` stops at an empty or
/// malformed part without an error, and so reports an earlier common name as the last. Such a name gives `None` here.
pub(super) fn attributes(name: &[u8]) -> Option<Vec<(&[u8], Any<'_>)>> {
    let mut attributes = Vec::new();
    for part in sequence(name)? {
        for attribute in elements(content(&part, Tag::Set)?)? {
            let mut fields = elements(content(&attribute, Tag::Sequence)?)?.into_iter();
            attributes.push((content(&fields.next()?, Tag::Oid)?, fields.next()?));
        }
    }
    Some(attributes)
}

/// Decodes a string of one of the types that names use.
pub(super) fn string(value: &Any<'_>) -> Option<String> {
    let bytes = content(value, value.tag())?;
    match value.tag() {
        Tag::Utf8String => String::from_utf8(bytes.to_vec()).ok(),
        Tag::PrintableString | Tag::Ia5String | Tag::NumericString => ascii(bytes).map(str::to_owned),
        // In practice it holds Latin-1.
        Tag::T61String => Some(bytes.iter().copied().map(char::from).collect()),
        Tag::BmpString => {
            let (units, []) = bytes.strip_suffix(&[0, 0]).unwrap_or(bytes).as_chunks::<2>() else { return None };
            let is_character = |unit: &u16| !matches!(unit, 0xfdd0..=0xfdef | 0xfffe..);
            let decode = |unit: &[u8; 2]| char::from_u32(Some(u16::from_be_bytes(*unit)).filter(is_character)?.into());
            units.iter().map(decode).collect()
        }
        _ => None,
    }
}

pub(super) fn ascii(bytes: &[u8]) -> Option<&str> {
    std::str::from_utf8(bytes).ok().filter(|text| text.is_ascii())
}
