//! Writes DER. Names and keys of other certificates are copied as bytes, which no builder of certificates allows.

use x509_parser::asn1_rs::{Any, FromDer};

use super::format_time;

pub(crate) const OCTET_STRING: u8 = 0x04;
pub(crate) const OID: u8 = 0x06;
pub(crate) const UTF8_STRING: u8 = 0x0c;
pub(crate) const PRINTABLE_STRING: u8 = 0x13;
pub(crate) const IA5_STRING: u8 = 0x16;
pub(crate) const SEQUENCE: u8 = 0x30;
pub(crate) const SET: u8 = 0x31;
pub(crate) const TRUE: &[u8] = &[0x01, 1, 0xff];
pub(crate) const NULL: &[u8] = &[0x05, 0];

/// An element whose content is the concatenation of `parts`.
pub(crate) fn element(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let length: usize = parts.iter().map(|part| part.len()).sum();
    let mut out = Vec::with_capacity(length + 6);
    out.push(tag);
    if length < 0x80 {
        out.push(length as u8);
    } else {
        let bytes = length.to_be_bytes();
        let bytes = without_leading_zeros(&bytes);
        out.push(0x80 | bytes.len() as u8);
        out.extend_from_slice(bytes);
    }
    parts.iter().for_each(|part| out.extend_from_slice(part));
    out
}

pub(crate) fn sequence(parts: &[&[u8]]) -> Vec<u8> {
    element(SEQUENCE, parts)
}

/// A constructed element with the context tag `[number]`.
pub(crate) fn tagged(number: u8, content: &[u8]) -> Vec<u8> {
    element(0xa0 | number, &[content])
}

/// A primitive element with the context tag `[number]`.
pub(crate) fn implicit(number: u8, content: &[u8]) -> Vec<u8> {
    element(0x80 | number, &[content])
}

pub(crate) fn oid(encoded: &[u8]) -> Vec<u8> {
    element(OID, &[encoded])
}

pub(crate) fn octets(bytes: &[u8]) -> Vec<u8> {
    element(OCTET_STRING, &[bytes])
}

pub(crate) fn bits(unused: u8, bytes: &[u8]) -> Vec<u8> {
    element(0x03, &[&[unused], bytes])
}

/// An integer that is not negative, from big-endian bytes.
pub(crate) fn integer(bytes: &[u8]) -> Vec<u8> {
    let bytes = without_leading_zeros(bytes);
    let sign: &[u8] = if bytes.first().is_none_or(|first| *first >= 0x80) { &[0] } else { &[] };
    element(0x02, &[sign, bytes])
}

/// A time of RFC 5280: `UTCTime` until 2049, then `GeneralizedTime`.
pub(crate) fn time(seconds: i64) -> Vec<u8> {
    const YEAR_2050: i64 = 2_524_608_000;
    let general = generalized_time(seconds);
    if seconds < YEAR_2050 { element(0x17, &[&general[4..]]) } else { general }
}

pub(crate) fn generalized_time(seconds: i64) -> Vec<u8> {
    let mut digits = format_time(seconds).into_bytes();
    digits.retain(u8::is_ascii_digit);
    element(0x18, &[&digits, b"Z"])
}

pub(crate) fn extension(id: &[u8], is_critical: bool, value: &[u8]) -> Vec<u8> {
    sequence(&[&oid(id), if is_critical { TRUE } else { &[] }, &octets(value)])
}

/// The content of the one element in `bytes`, if it has this tag.
pub(crate) fn content(tag: u8, bytes: &[u8]) -> Option<&[u8]> {
    let (rest, any) = Any::from_der(bytes).ok()?;
    (rest.is_empty() && bytes.first() == Some(&tag)).then_some(any.data)
}

/// The whole elements of a sequence.
pub(crate) fn members(sequence: &[u8]) -> Option<Vec<&[u8]>> {
    let (mut bytes, mut all) = (content(SEQUENCE, sequence)?, Vec::new());
    while !bytes.is_empty() {
        let (rest, _) = Any::from_der(bytes).ok()?;
        all.push(&bytes[..bytes.len() - rest.len()]);
        bytes = rest;
    }
    Some(all)
}

/// Keeps one byte of a zero.
pub(crate) fn without_leading_zeros(mut bytes: &[u8]) -> &[u8] {
    while let [0, _, ..] = bytes {
        bytes = &bytes[1..];
    }
    bytes
}
