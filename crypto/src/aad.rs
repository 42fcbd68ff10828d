//! The canonical additional authenticated data (AAD) that binds each ciphertext to its location.
//!
//! The encoding is a list of fields, each a 4-byte big-endian length followed by its bytes: `"keyward.v1"`, suite, data
//! domain, tenant, object kind, then that kind's fields in fixed order. Field boundaries are unambiguous, and an absent
//! number (no bytes) differs from zero (eight bytes).

use keyward_model::Id;

use crate::aead::SUITE;

/// The only tenant for now. Bound into every ciphertext, so that adding tenants needs no format change.
pub(crate) const TENANT: Id = Id::ZERO;

/// The kind of encrypted object. The discriminant is part of the stored format.
#[derive(Clone, Copy)]
#[repr(u8)]
pub(crate) enum Kind {
    /// A row of the state database, under a key of its epoch.
    Row = 1,
    /// The value of a secret version, under its data key.
    Payload = 2,
    /// A data key, under a key of its epoch.
    Wrap = 3,
    /// The keyring, or the root key, under one key outside the keyring.
    Capsule = 4,
    /// A token's contents, under the sealed-token key.
    Token = 5,
    /// A cookie of the console, under the sealed-token key.
    Cookie = 6,
}

/// Inline capacity. Enough for a row of any table with a short name, which avoids an allocation.
const INLINE: usize = 320;

/// Builder for the AAD encoding.
pub(crate) struct Aad {
    inline: [u8; INLINE],
    length: usize,
    spill: Vec<u8>,
}

impl Aad {
    /// Starts an AAD with the fields common to all kinds.
    pub(crate) fn new(domain: Id, kind: Kind) -> Self {
        let mut aad = Self { inline: [0; INLINE], length: 0, spill: Vec::new() };
        aad.field(b"keyward.v1");
        aad.field(&[SUITE]);
        aad.field(&domain.0);
        aad.field(&TENANT.0);
        aad.field(&[kind as u8]);
        aad
    }

    /// Adds a field.
    #[inline]
    pub(crate) fn field(&mut self, bytes: &[u8]) {
        // No field comes near 4 GiB; one that did would be bound by its length modulo 2^32 and still by all its bytes.
        let prefix = (bytes.len() as u32).to_be_bytes();
        let end = self.length + prefix.len() + bytes.len();
        match self.inline.get_mut(self.length..end) {
            Some(free) if self.spill.is_empty() => {
                let (head, tail) = free.split_at_mut(prefix.len());
                head.copy_from_slice(&prefix);
                tail.copy_from_slice(bytes);
                self.length = end;
            }
            _ => self.spill_field(prefix, bytes),
        }
    }

    #[cold]
    fn spill_field(&mut self, prefix: [u8; 4], bytes: &[u8]) {
        if self.spill.is_empty() {
            self.spill.reserve(bytes.len() + 2 * INLINE);
            self.spill.extend_from_slice(&self.inline[..self.length]);
        }
        self.spill.extend_from_slice(&prefix);
        self.spill.extend_from_slice(bytes);
    }

    /// Adds a number.
    pub(crate) fn number(&mut self, number: u64) {
        self.field(&number.to_be_bytes());
    }

    /// Adds a number that may be absent.
    pub(crate) fn optional(&mut self, number: Option<u64>) {
        match number {
            Some(number) => self.number(number),
            None => self.field(&[]),
        }
    }

    /// The encoding so far.
    pub(crate) fn as_bytes(&self) -> &[u8] {
        if self.spill.is_empty() { &self.inline[..self.length] } else { &self.spill }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn encoding_is_stable() {
        let mut aad = Aad::new(Id([0xd0; 16]), Kind::Wrap);
        aad.number(5);
        aad.optional(None);
        let expected = "0000000a6b6579776172642e7631 0000000101 00000010d0d0d0d0d0d0d0d0d0d0d0d0d0d0d0d0 \
                        0000001000000000000000000000000000000000 0000000103 000000080000000000000005 00000000";
        assert_eq!(hex::encode(aad.as_bytes()), expected.replace(' ', ""));
    }

    proptest! {
        #[test]
        fn heap_spill_preserves_encoding(fields: Vec<Vec<u8>>) {
            let mut aad = Aad::new(Id::ZERO, Kind::Row);
            let mut expected = aad.as_bytes().to_vec();
            for field in &fields {
                aad.field(field);
                expected.extend((field.len() as u32).to_be_bytes());
                expected.extend(field);
            }
            prop_assert_eq!(aad.as_bytes(), &expected);
        }
    }
}
