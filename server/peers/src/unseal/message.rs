//! Messages of the unseal protocol: one request and one response, framed as in [`wire`](crate::wire).

use std::io;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use keyward_state::seal::Generation;
use serde::{Deserialize, Serialize};

use crate::unseal::envelope::Envelope;

/// Request from a sealed member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnsealRequest {
    /// Public key to encrypt the envelope to, base64.
    pub key: String,
    /// The requester's seal and keyring generation.
    pub generation: Generation,
}

/// Response from an unsealed member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum UnsealResponse {
    /// The root key, in its envelope.
    Given {
        /// The ephemeral public key, base64.
        encapsulated: String,
        /// The encrypted root key, base64.
        sealed: String,
    },
    /// The request was rejected.
    Refused {
        /// The reason, for the operator.
        text: String,
    },
}

impl UnsealResponse {
    /// Creates a rejection.
    pub fn refused(text: impl Into<String>) -> Self {
        Self::Refused { text: text.into() }
    }

    /// Creates a response carrying `envelope`.
    pub fn with_envelope(envelope: &Envelope) -> Self {
        let Envelope { encapsulated, sealed } = envelope;
        Self::Given { encapsulated: STANDARD.encode(encapsulated), sealed: STANDARD.encode(sealed) }
    }

    /// Extracts the envelope.
    ///
    /// # Errors
    /// The response is a rejection or is malformed.
    pub fn envelope(self) -> io::Result<Envelope> {
        let bytes =
            |text: &str| STANDARD.decode(text).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error));
        match self {
            Self::Given { encapsulated, sealed } => {
                Ok(Envelope { encapsulated: bytes(&encapsulated)?, sealed: bytes(&sealed)? })
            }
            Self::Refused { text } => Err(io::Error::new(io::ErrorKind::PermissionDenied, text)),
        }
    }
}

#[cfg(test)]
mod tests {
    use keyward_model::SecretBytes;

    use super::*;
    use crate::wire::{decode, encode};

    #[test]
    fn messages_round_trip_and_reject_garbage() {
        let request = UnsealRequest { key: "AA==".into(), generation: Generation { seals: 1, keyring: 2 } };
        assert_eq!(decode::<UnsealRequest>(&encode(&request).unwrap()).unwrap(), request);
        let envelope = Envelope { encapsulated: vec![1; 32], sealed: vec![2; 48] };
        let response: UnsealResponse = decode(&encode(&UnsealResponse::with_envelope(&envelope)).unwrap()).unwrap();
        assert_eq!(response.envelope().unwrap(), envelope);
        let refused: UnsealResponse = decode(&encode(&UnsealResponse::refused("no")).unwrap()).unwrap();
        assert_eq!(refused.envelope().unwrap_err().to_string(), "no");
        for rubbish in ["", "{}", r#"{"key":1}"#, r#"{"given":{"sealed":""}}"#, "\0"] {
            let rubbish = SecretBytes::new(rubbish.as_bytes().to_vec());
            assert!(decode::<UnsealRequest>(&rubbish).is_err() && decode::<UnsealResponse>(&rubbish).is_err());
        }
        let broken = UnsealResponse::Given { encapsulated: "%".into(), sealed: String::new() };
        assert_eq!(broken.envelope().unwrap_err().kind(), io::ErrorKind::InvalidData);
    }
}
