//! The description of a change: what approvers see, and what their approval is bound to.

use keyward_core::error::{Problem, Refusal};
use keyward_core::tables::mounts::Mount;
use keyward_crypto::Keyring;
use keyward_model::Id;
use sha2::{Digest as _, Sha256};

use super::Quorum;
use crate::diff;

/// The most bytes of the difference that an approver is shown. Exceeding the limit gives 413.
const DIFF_BYTES_MAX: usize = 256 << 10;

/// A change that needs an approval. Two changes are the same if they were built from the same arguments.
pub struct Change {
    pub(super) object: &'static str,
    pub(super) summary: String,
    before: String,
    after: String,
    pub(super) secret: Option<(Id, String)>,
    pub(super) quorum: Quorum,
    hidden: Sha256,
}

impl Change {
    /// `object` is the kind of object, as audit records name it, such as `policy`. `summary` is one line that says what
    /// is done to which object, such as `delete the ACL policy "ops"`.
    pub fn new(object: &'static str, summary: impl Into<String>) -> Self {
        let before = String::new();
        let after = String::new();
        Self {
            object,
            summary: summary.into(),
            before,
            after,
            secret: None,
            quorum: Quorum::default(),
            hidden: Sha256::new(),
        }
    }

    /// Sets the object's text before and after the change. Approvers see both, so neither may hold a secret.
    #[must_use]
    pub fn with_texts(self, before: impl Into<String>, after: impl Into<String>) -> Self {
        Self { before: before.into(), after: after.into(), ..self }
    }

    /// Also binds the approval to `bytes`, which are neither stored nor shown and may be secret.
    #[must_use]
    pub fn bound_to(mut self, bytes: &[u8]) -> Self {
        add_field(&mut self.hidden, bytes);
        self
    }

    /// Asks for more approvals than the team has set. The previous release would ignore them.
    #[must_use]
    pub fn needing(self, quorum: Quorum) -> Self {
        Self { quorum, ..self }.bound_to(&[quorum.is_sensitive.into(), quorum.has_unknown_author.into()])
    }

    /// Names the secret or folder that changes. Only those who may read its metadata see the request.
    #[must_use]
    pub fn of_secret(self, mount: &Mount, path: &str) -> Self {
        Self { secret: Some((mount.id, path.to_owned())), ..self }.bound_to(&mount.id.0).bound_to(path.as_bytes())
    }

    /// The hash that approvals are bound to, in hex. The hidden part is keyed, so that nobody can test guesses against it.
    pub(super) fn sha256(&self, keyring: &Keyring) -> String {
        let hidden = [b"\0change".as_slice(), &self.hidden.clone().finalize()].concat();
        let mut hash = Sha256::new();
        for text in [self.object, &self.summary, &self.before, &self.after] {
            add_field(&mut hash, text.as_bytes());
        }
        add_field(&mut hash, &keyring.names().folder(Id::ZERO, &hidden).0);
        hex::encode(hash.finalize())
    }

    /// The difference that approvers see. It is never cut, but a long old text may be left out whole.
    pub(super) fn diff(&self) -> Result<String, Refusal> {
        let omitted = format!("({} bytes that are too long to show)", self.before.len());
        let mut diffs = [&self.before, &omitted].into_iter().map(|before| diff::lines(before, &self.after));
        diffs.find(|diff| diff.len() <= DIFF_BYTES_MAX).ok_or_else(|| {
            let text = format!("an approver can be shown at most {DIFF_BYTES_MAX} bytes: make the change in steps");
            Refusal::Described(Problem::PAYLOAD_TOO_LARGE, text.into())
        })
    }
}

fn add_field(hash: &mut Sha256, bytes: &[u8]) {
    hash.update((bytes.len() as u64).to_be_bytes());
    hash.update(bytes);
}
