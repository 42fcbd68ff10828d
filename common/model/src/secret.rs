//! A wrapper for plaintext that is zeroed on drop and never printed.

use std::{fmt, io};

use zeroize::{Zeroize, optimization_barrier};

/// Spares a short value that is built in pieces several moves.
const CAPACITY_MIN: usize = 64;

/// A plaintext, key or token in memory.
///
/// It is wiped on drop, prints as `Secret(…)`, and has no `Display`, `Clone`, `PartialEq` or `Serialize`: the only way to
/// the content is [`Secret::expose`], so a review is a search for that word.
///
/// ```compile_fail
/// let secret = keyward_model::Secret::new(vec![1u8]);
/// let copy = secret.clone(); // secrets cannot be cloned
/// ```
pub struct Secret<T: Wipe>(T);

/// Bytes that can be zeroed in place, in a way that cannot be optimised out.
pub trait Wipe {
    /// Zeroes the contents, including spare capacity.
    fn wipe(&mut self);
}

impl Wipe for Vec<u8> {
    fn wipe(&mut self) {
        // `zeroize` writes one byte at a time, which dominates the cost of handling a large value. This compiles to a
        // memset.
        self.clear();
        self.resize(self.capacity(), 0);
        optimization_barrier(self.as_slice());
        self.clear();
    }
}

impl Wipe for String {
    fn wipe(&mut self) {
        let mut bytes = std::mem::take(self).into_bytes();
        bytes.wipe();
    }
}

impl<const N: usize> Wipe for [u8; N] {
    fn wipe(&mut self) {
        self.zeroize();
    }
}

/// Secret bytes of any length.
pub type SecretBytes = Secret<Vec<u8>>;

impl<T: Wipe> Secret<T> {
    /// Wraps `value`.
    pub fn new(value: T) -> Self {
        Self(value)
    }

    /// Returns the plaintext. Every call site needs security review.
    pub fn expose(&self) -> &T {
        &self.0
    }

    /// The plaintext, to be filled or changed in place.
    pub fn expose_mut(&mut self) -> &mut T {
        &mut self.0
    }
}

impl SecretBytes {
    /// Appends `bytes`. Unlike a `Vec`, it wipes the memory that it outgrows.
    pub fn append(&mut self, bytes: &[u8]) {
        let length = self.0.len() + bytes.len();
        if length > self.0.capacity() {
            let mut larger = Vec::with_capacity(length.next_power_of_two().max(CAPACITY_MIN));
            larger.extend_from_slice(&self.0);
            *self = Self(larger);
        }
        self.0.extend_from_slice(bytes);
    }
}

impl io::Write for SecretBytes {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.append(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl<T: Wipe> fmt::Debug for Secret<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(…)")
    }
}

impl<T: Wipe> Drop for Secret<T> {
    fn drop(&mut self) {
        self.0.wipe();
    }
}

impl<T: Wipe> From<T> for Secret<T> {
    fn from(value: T) -> Self {
        Self::new(value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wipes_spare_capacity_without_reallocating() {
        let mut bytes = vec![7u8; 1000];
        bytes.truncate(10);
        let capacity = bytes.capacity();
        let pointer = bytes.as_ptr();
        bytes.wipe();
        assert_eq!((bytes.len(), bytes.capacity(), bytes.as_ptr()), (0, capacity, pointer));
        bytes.resize(capacity, 1);
        bytes.wipe();
        assert_eq!(bytes, b"");
        let mut text = "x".repeat(100);
        text.wipe();
        assert_eq!(text, "");
        let mut key = [7u8; 32];
        key.wipe();
        assert_eq!(key, [0; 32]);
    }

    #[test]
    fn appending_keeps_the_content_when_it_outgrows_the_buffer() {
        let mut secret = SecretBytes::new(Vec::new());
        (0..100).for_each(|_| secret.append(b"abc"));
        assert_eq!(*secret.expose(), b"abc".repeat(100));
    }

    #[test]
    fn debug_hides_contents() {
        assert_eq!(format!("{:?}", Secret::new(b"hunter2".to_vec())), "Secret(…)");
    }
}
