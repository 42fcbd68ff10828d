//! Recovery codes. Each has 80 random bits, so a plain hash protects it and guessing needs no limit.

use keyward_api::Hidden;
use keyward_model::text::pasted;
use keyward_model::{Entropy, Secret};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

/// The number of codes that a person gets.
const CODES: usize = 10;
/// The characters of a code, without its hyphens.
const CODE_CHARS: usize = 16;
/// Without `i`, `l`, `o` and `u`, which are easily misread.
const ALPHABET: &[u8; 32] = b"0123456789abcdefghjkmnpqrstvwxyz";

/// The hashes of a person's unused codes.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
pub(super) struct RecoveryCodes(Vec<Hidden>);

impl RecoveryCodes {
    /// Replaces all codes, and returns the new ones.
    pub(super) fn replace(&mut self, entropy: &dyn Entropy) -> Vec<Hidden> {
        let codes: Vec<Hidden> = (0..CODES).map(|_| generate(entropy)).collect();
        self.0 = codes.iter().map(|code| hash(&normalise(code.expose()))).collect();
        codes
    }

    /// Returns whether a [normalised](normalise) code is an unused one, and uses it up.
    pub(super) fn accept(&mut self, code: &Hidden) -> bool {
        let hash = hash(code);
        let before = self.0.len();
        self.0.retain(|stored| *stored != hash);
        self.0.len() < before
    }

    pub(super) fn left(&self) -> u64 {
        self.0.len() as u64
    }
}

/// Removes the separators and the letter case with which people type or paste a code of either kind.
pub(super) fn normalise(typed: &str) -> Hidden {
    let mut code = Secret::new(String::with_capacity(typed.len()));
    let kept = pasted(typed).chars().filter(|c| !c.is_whitespace() && *c != '-');
    code.expose_mut().extend(kept.map(|c| c.to_ascii_lowercase()));
    Hidden(code)
}

fn generate(entropy: &dyn Entropy) -> Hidden {
    let mut random = Secret::new([0; CODE_CHARS]);
    let mut code = Secret::new(String::with_capacity(2 * CODE_CHARS));
    entropy.fill(random.expose_mut());
    for (index, byte) in random.expose().iter().enumerate() {
        if index > 0 && index % 4 == 0 {
            code.expose_mut().push('-');
        }
        code.expose_mut().push(char::from(ALPHABET[usize::from(byte % 32)]));
    }
    Hidden(code)
}

fn hash(code: &Hidden) -> Hidden {
    Hidden::new(hex::encode(Sha256::digest(code.expose().as_bytes())))
}
