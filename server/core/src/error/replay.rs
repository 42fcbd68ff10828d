//! The stored result of a write, returned when the write is repeated with the same idempotency key.

use keyward_model::{Id, Timestamp};
use keyward_wire::response::{ApiResponse, Envelope, ResponseBody};
use serde::{Deserialize, Serialize};
/// Size limit of a stored response. Longer ones are not stored.
const RESPONSE_BYTES_MAX: usize = 4096;

/// The idempotency record of a completed write.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct CompletedWrite {
    /// SHA-256 of the request.
    pub(crate) digest: [u8; 32],
    /// The request id in its audit record.
    pub(crate) request: [u8; 16],
    /// When it was decided.
    pub(crate) at: Timestamp,
    /// The version that it created or affected.
    pub version: Option<u64>,
    /// The response, if it holds no secret.
    #[serde(rename = "answer")]
    pub(crate) response: Option<StoredResponse>,
}

/// A stored response. Never contains a secret.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct StoredResponse {
    status: u16,
    form: StoredBody,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
enum StoredBody {
    Empty,
    Bare(String),
    Envelope { data: Option<String>, warnings: Vec<String>, injected: bool, raw: bool },
}

impl CompletedWrite {
    /// Returns the original response, if it was stored.
    pub fn response(&self) -> Option<ApiResponse> {
        self.response.clone().map(StoredResponse::into_response)
    }

    /// Returns the error message for a repeated request.
    pub fn message(&self) -> String {
        let version = self.version.map(|number| format!(", version {number}")).unwrap_or_default();
        let at = self.at.rfc3339();
        let request = Id(self.request).to_uuid();
        format!(
            "this request was taken before ({at}, request {request}{version}): nothing was done again, and its response was not stored"
        )
    }
}

impl StoredResponse {
    /// Converts `response`; `None` if it contains a secret or is too long.
    pub fn of(response: &ApiResponse) -> Option<Self> {
        let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).ok();
        let form = match &response.form {
            ResponseBody::Empty => match response.header_warnings() {
                warnings if warnings.is_empty() => StoredBody::Empty,
                // Every release reads this form, and sends no body with a 204.
                warnings => StoredBody::Envelope { data: None, warnings, injected: false, raw: false },
            },
            ResponseBody::Bare(bytes) => StoredBody::Bare(text(bytes)?),
            // Only an envelope without a token, a wrapping token or a lease is stored.
            ResponseBody::Envelope(Envelope {
                data,
                auth: None,
                wrap_info: None,
                lease: None,
                warnings,
                lease_duration: 0,
                accessor: None,
                injected,
                raw,
                mount_type: _,
            }) => {
                let data = match data {
                    Some(data) => Some(text(data)?),
                    None => None,
                };
                StoredBody::Envelope { data, warnings: warnings.clone(), injected: *injected, raw: *raw }
            }
            _ => return None,
        };

        let bytes = match &form {
            StoredBody::Empty => 0,
            StoredBody::Bare(text) => text.len(),
            StoredBody::Envelope { data, warnings, .. } => {
                data.as_ref().map_or(0, String::len) + warnings.iter().map(String::len).sum::<usize>()
            }
        };
        (bytes <= RESPONSE_BYTES_MAX).then_some(Self { status: response.status, form })
    }

    fn into_response(self) -> ApiResponse {
        let form = match self.form {
            StoredBody::Empty => ResponseBody::Empty,
            StoredBody::Bare(text) => ResponseBody::Bare(text.into_bytes()),
            StoredBody::Envelope { warnings, .. } if self.status == 204 => {
                return ApiResponse::no_content().and_warn(warnings);
            }
            StoredBody::Envelope { data, warnings, injected, raw } => ResponseBody::Envelope(Envelope {
                data: data.map(String::into_bytes),
                warnings,
                injected,
                raw,
                ..Envelope::default()
            }),
        };
        ApiResponse::new(self.status, form)
    }
}

/// Omits the response.
impl std::fmt::Debug for CompletedWrite {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CompletedWrite").field("at", &self.at).field("version", &self.version).finish_non_exhaustive()
    }
}
