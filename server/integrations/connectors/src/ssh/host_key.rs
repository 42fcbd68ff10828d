//! Pinned host keys. No I/O.

use std::fmt;

use russh::Preferred;
use russh::keys::ssh_key::Fingerprint;
use russh::keys::{Algorithm, HashAlg, PublicKey};

/// A host key that a rule trusts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostKey(Pin);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Pin {
    Key(Box<PublicKey>),
    Fingerprint(Fingerprint),
}

impl HostKey {
    /// Reads one line of a `.pub` file, of `known_hosts` or of `ssh-keyscan`, or a fingerprint `SHA256:…`.
    pub fn parse(text: &str) -> Option<Self> {
        let text = text.trim();

        // A marker of `known_hosts` means that the key is revoked, or is not the host's own.
        if text.contains('\n') || text.starts_with(['@', '#']) {
            return None;
        }

        let words: Vec<&str> = text.split_whitespace().take(3).collect();
        if let Some(fingerprint) = words.iter().take(2).find(|word| word.starts_with("SHA256:")) {
            return fingerprint.parse().ok().map(|fingerprint| Self(Pin::Fingerprint(fingerprint)));
        }

        let key = words.windows(2).find_map(|pair| PublicKey::from_openssh(&pair.join(" ")).ok())?;
        let key = Self(Pin::Key(Box::new(key)));
        (!algorithms(std::slice::from_ref(&key)).is_empty()).then_some(key)
    }

    pub(super) fn matches(&self, presented: &PublicKey) -> bool {
        match &self.0 {
            Pin::Key(key) => key.key_data() == presented.key_data(),
            Pin::Fingerprint(fingerprint) => *fingerprint == presented.fingerprint(HashAlg::Sha256),
        }
    }

    fn may_have(&self, algorithm: &Algorithm) -> bool {
        let Pin::Key(key) = &self.0 else { return true };
        matches!((key.algorithm(), algorithm), (Algorithm::Rsa { .. }, Algorithm::Rsa { .. }))
            || key.algorithm() == *algorithm
    }
}

impl fmt::Display for HostKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Pin::Key(key) => f.write_str(key.to_openssh().unwrap_or_default().trim_end()),
            Pin::Fingerprint(fingerprint) => write!(f, "{fingerprint}"),
        }
    }
}

/// The algorithms to offer, so that a server with several keys presents a pinned one. RSA with SHA-1 is left out.
pub(super) fn algorithms(keys: &[HostKey]) -> Vec<Algorithm> {
    let mut algorithms = Preferred::DEFAULT.key.into_owned();
    algorithms.retain(|algorithm| {
        *algorithm != Algorithm::Rsa { hash: None } && keys.iter().any(|key| key.may_have(algorithm))
    });
    algorithms
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_read_as_tools_print_them() {
        let key = format!("ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAI{}", "A".repeat(43));
        for line in [format!("{key} root@host\r\n"), format!("[host]:22\t{key}")] {
            assert_eq!(HostKey::parse(&line).unwrap().to_string(), key);
        }
        let fingerprint = format!("SHA256:{}", "A".repeat(43));
        assert_eq!(HostKey::parse(&format!("256 {fingerprint} host (ED25519)")).unwrap().to_string(), fingerprint);
        for line in ["", "ssh-ed25519 AAAA", "SHA256:AA", &format!("@revoked {key}"), &format!("{key}\n{key}")] {
            assert_eq!(HostKey::parse(line), None, "{line}");
        }
    }
}
