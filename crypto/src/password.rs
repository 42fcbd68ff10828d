//! Password hashing and verification.
//!
//! Hashes are stored as text: Argon2id PHC strings (`$argon2id$v=19$m=19456,t=2,p=1$…`), or bcrypt (`$2b$10$…`) for
//! imported hashes. An outdated hash is replaced at the next login, the only time the password is available.

use argon2::password_hash::phc::PasswordHash as Phc;
use argon2::password_hash::{PasswordHasher as _, PasswordVerifier as _};
use argon2::{Algorithm, Argon2, Params, Version};
use bcrypt::HashParts;
use keyward_model::{Entropy, SecretBytes};

/// Argon2id memory cost in KiB, as recommended by OWASP. No higher, because many logins may run concurrently.
const MEMORY_KIB: u32 = 19 * 1024;
/// Passes over that memory.
const PASSES: u32 = 2;
/// bcrypt ignores password bytes beyond this length.
const BCRYPT_BYTES_MAX: usize = 72;
/// Minimum accepted bcrypt cost.
const BCRYPT_COST_MIN: u32 = 5;
/// Maximum accepted bcrypt cost. Verification at this cost takes seconds.
const BCRYPT_COST_MAX: u32 = 15;

/// The hash of a password.
#[derive(Clone, PartialEq, Eq)]
pub struct PasswordHash(String);

/// The reason a bcrypt hash was rejected.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum BcryptError {
    /// Not a bcrypt hash.
    #[error("password_hash is not a valid bcrypt hash")]
    Malformed,
    /// The cost is too low to resist guessing.
    #[error("bcrypt cost of {0} is too low, want {BCRYPT_COST_MIN} at minimum")]
    CostTooLow(u32),
    /// Logging in would take too long.
    #[error("bcrypt cost of {0} is too high, want {BCRYPT_COST_MAX} at maximum")]
    CostTooHigh(u32),
}

impl PasswordHash {
    /// Hashes a password. Takes tens of milliseconds, by design.
    pub fn of(password: &SecretBytes, entropy: &dyn Entropy) -> Self {
        let mut salt = [0; 16];
        entropy.fill(&mut salt);
        let hash = argon2().hash_password_with_salt(password.expose(), &salt);
        // Cannot fail: the salt size and parameters are constant, and passwords may have any length.
        Self(hash.map(|hash| hash.to_string()).unwrap_or_default())
    }

    /// Imports a bcrypt hash.
    ///
    /// # Errors
    /// The hash is malformed or its cost is out of bounds.
    pub fn from_bcrypt(text: &str) -> Result<Self, BcryptError> {
        let parts: HashParts = text.parse().map_err(|_| BcryptError::Malformed)?;
        match parts.get_cost() {
            cost @ ..BCRYPT_COST_MIN => Err(BcryptError::CostTooLow(cost)),
            cost if cost > BCRYPT_COST_MAX => Err(BcryptError::CostTooHigh(cost)),
            _ => Ok(Self(text.to_owned())),
        }
    }

    /// Wraps a stored hash.
    pub fn from_text(text: String) -> Self {
        Self(text)
    }

    /// Returns the hash for storage. It is not a credential, but must not be displayed.
    pub fn text(&self) -> &str {
        &self.0
    }

    /// Verifies `password`. Takes as long as hashing it. A malformed hash matches no password.
    pub fn verify(&self, password: &SecretBytes) -> bool {
        let password = password.expose();
        if self.0.starts_with("$2") {
            return password.len() <= BCRYPT_BYTES_MAX && bcrypt::verify(password, &self.0).unwrap_or(false);
        }
        Phc::new(&self.0).is_ok_and(|hash| argon2().verify_password(password, &hash).is_ok())
    }

    /// Whether the hash uses the current algorithm and parameters of [`PasswordHash::of`].
    pub fn is_current(&self) -> bool {
        self.0.starts_with(&format!("$argon2id$v=19$m={MEMORY_KIB},t={PASSES},p=1$"))
    }
}

fn argon2() -> Argon2<'static> {
    // The constants are within the algorithm's bounds, which a test confirms.
    let params = Params::new(MEMORY_KIB, PASSES, 1, None).unwrap_or_default();
    Argon2::new(Algorithm::Argon2id, Version::V0x13, params)
}

impl std::fmt::Debug for PasswordHash {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("PasswordHash(…)")
    }
}

#[cfg(test)]
mod tests {
    use keyward_model::SeededEntropy;

    use super::*;

    fn secret(text: &str) -> SecretBytes {
        SecretBytes::new(text.as_bytes().to_vec())
    }

    #[test]
    fn long_passwords_are_not_truncated() {
        let entropy = SeededEntropy::new(1);
        let long = "x".repeat(72);
        let hash = PasswordHash::of(&secret(&format!("{long}a")), &entropy);
        assert!(hash.is_current(), "{}", hash.text());
        assert!(PasswordHash::from_text(hash.text().to_owned()).verify(&secret(&format!("{long}a"))));
        assert!(!hash.verify(&secret(&format!("{long}b"))) && !hash.verify(&secret(&long)));
        assert_ne!(hash, PasswordHash::of(&secret(&format!("{long}a")), &entropy), "each has a salt of its own");
        assert!(!PasswordHash::from_text(String::new()).verify(&secret("")));
    }

    #[test]
    fn accepts_imported_bcrypt_hashes() {
        // Made by `htpasswd -nbB -C 5`, from the tests of Apache's and others' tools: `U*U` in the vectors of crypt_blowfish.
        let text = "$2a$05$CCCCCCCCCCCCCCCCCCCCC.E5YPO9kmyuRGyh0XouQYb4YMJKvyOeW";
        let hash = PasswordHash::from_bcrypt(text).unwrap();
        assert!(hash.verify(&secret("U*U")) && !hash.verify(&secret("U*V")) && !hash.is_current());
        let full = PasswordHash(bcrypt::hash("y".repeat(72), 5).unwrap());
        assert!(full.verify(&secret(&"y".repeat(72))));
        assert!(!full.verify(&secret(&"y".repeat(73))), "passwords beyond bcrypt's limit are rejected");
        for (text, error) in [
            ("", BcryptError::Malformed),
            ("$2a$05$CCCC", BcryptError::Malformed),
            ("$argon2id$v=19$m=8,t=1,p=1$c2FsdHNhbHQ$", BcryptError::Malformed),
            ("$2a$04$CCCCCCCCCCCCCCCCCCCCC.E5YPO9kmyuRGyh0XouQYb4YMJKvyOeW", BcryptError::CostTooLow(4)),
            ("$2a$31$CCCCCCCCCCCCCCCCCCCCC.E5YPO9kmyuRGyh0XouQYb4YMJKvyOeW", BcryptError::CostTooHigh(31)),
        ] {
            assert_eq!(PasswordHash::from_bcrypt(text), Err(error), "{text}");
        }
    }
}
