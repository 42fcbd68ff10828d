//! The stored result of a write, returned when the write is repeated with the same idempotency key.

use keyward_model::{Id, Timestamp};
use keyward_wire::answer::{Answer, Envelope, Form};
use serde::{Deserialize, Serialize};
/// Size limit of a stored response. Longer ones are not stored.
const ANSWER_BYTES_MAX: usize = 4096;

/// The idempotency record of a completed write.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct Done {
    /// SHA-256 of the request.
    pub(crate) digest: [u8; 32],
    /// The request id in its audit record.
    pub(crate) request: [u8; 16],
    /// When it was decided.
    pub(crate) at: Timestamp,
    /// The version that it created or affected.
    pub version: Option<u64>,
    /// The response, if it holds no secret.
    pub(crate) answer: Option<Kept>,
}

/// A stored response. Never contains a secret.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct Kept {
    status: u16,
    form: KeptForm,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
enum KeptForm {
    Empty,
    Bare(String),
    Envelope { data: Option<String>, warnings: Vec<String>, injected: bool, raw: bool },
}

impl Done {
    /// Returns the original response, if it was stored.
    pub fn answer(&self) -> Option<Answer> {
        self.answer.clone().map(Kept::restored)
    }

    /// Returns the error message for a repeated request.
    pub fn told(&self) -> String {
        let version = self.version.map(|number| format!(", version {number}")).unwrap_or_default();
        let (at, request) = (self.at.rfc3339(), Id(self.request).to_uuid());
        format!(
            "this request was taken before ({at}, request {request}{version}): nothing was done again, and its response was not stored"
        )
    }
}

impl Kept {
    /// Converts `response`; `None` if it contains a secret or is too long.
    pub fn of(answer: &Answer) -> Option<Self> {
        let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).ok();
        let form = match &answer.form {
            Form::Empty => KeptForm::Empty,
            Form::Bare(bytes) => KeptForm::Bare(text(bytes)?),
            Form::Envelope(Envelope {
                data,
                auth: None,
                wrap_info: None,
                warnings,
                lease_duration: 0,
                accessor: None,
                injected,
                raw,
            }) => {
                let data = match data {
                    Some(data) => Some(text(data)?),
                    None => None,
                };
                KeptForm::Envelope { data, warnings: warnings.clone(), injected: *injected, raw: *raw }
            }
            _ => return None,
        };
        let bytes = match &form {
            KeptForm::Empty => 0,
            KeptForm::Bare(text) => text.len(),
            KeptForm::Envelope { data, warnings, .. } => {
                data.as_ref().map_or(0, String::len) + warnings.iter().map(String::len).sum::<usize>()
            }
        };
        (bytes <= ANSWER_BYTES_MAX).then_some(Self { status: answer.status, form })
    }

    fn restored(self) -> Answer {
        let form = match self.form {
            KeptForm::Empty => Form::Empty,
            KeptForm::Bare(text) => Form::Bare(text.into_bytes()),
            KeptForm::Envelope { data, warnings, injected, raw } => Form::Envelope(Envelope {
                data: data.map(String::into_bytes),
                warnings,
                injected,
                raw,
                ..Envelope::default()
            }),
        };
        Answer::new(self.status, form)
    }
}

/// Omits the body.
impl std::fmt::Debug for Kept {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("StoredResponse").field("status", &self.status).finish_non_exhaustive()
    }
}

/// Omits the response.
impl std::fmt::Debug for Done {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CompletedWrite").field("at", &self.at).field("version", &self.version).finish_non_exhaustive()
    }
}
