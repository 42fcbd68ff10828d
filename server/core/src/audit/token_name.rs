//! How audit records identify a token.

use sha2::{Digest as _, Sha256};
/// How records name a token: by the first half of the SHA-256 of its accessor, or of a batch token, which has none, of its text.
/// Neither is found out from that: both are random.
#[derive(Clone, Debug)]
pub struct SessionName {
    /// The first half of the SHA-256 of the accessor.
    pub hash: [u8; 16],
    /// The same in hex.
    pub hex: String,
    /// The id of the entity that it stands for.
    pub entity: Option<String>,
    /// Thumbprint of the key that the sender of this request proved to hold.
    pub jkt: Option<String>,
    /// Thumbprint of the client certificate that this request came with.
    pub x5t: Option<String>,
}

impl SessionName {
    /// The name of the token with this accessor, or of the batch token with this text.
    pub fn of(accessor: &str) -> Self {
        let digest = Sha256::digest(accessor.as_bytes());
        let mut hash = [0; 16];
        hash.copy_from_slice(&digest[..16]);
        Self { hash, hex: hex::encode(hash), entity: None, jkt: None, x5t: None }
    }

    /// Whom records name as the one who asks, and of which kind that is: the entity, or the token if it stands for none.
    pub fn subject(&self) -> (&'static str, &str) {
        self.entity.as_deref().map_or(("token", &self.hex), |entity| ("entity", entity))
    }
}
