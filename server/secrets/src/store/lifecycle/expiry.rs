//! Versions that expire.

use keyward_core::authorization::secret::Change;
use keyward_core::error::{Problem, Refusal};
use keyward_kv::SecretRecord;
use keyward_model::Timestamp;
use keyward_state::Draft;

use super::require_format;
use crate::store::write::Writer;

/// The first data format in which every node reads a record with expiries.
const FORMAT: u32 = 6;

impl Writer<'_> {
    /// Gives the version that was just added an expiry.
    ///
    /// That is a deletion. Ending the current version makes the secret unreadable, so it needs the right to delete.
    /// Ending a pending one takes nothing from others, so it is enough that no policy or rule denies the deletion.
    pub(in crate::store) fn expire(
        &self,
        draft: &mut Draft<'_>,
        record: &mut SecretRecord,
        number: u64,
        at: Timestamp,
    ) -> Result<(), Refusal> {
        let deletion = Change::DeleteVersions(i64::try_from(number).into_iter().collect());
        if number == record.current_number() {
            self.authorization.reauthorize(deletion)?;
        } else {
            self.authorization.check_not_denied(&deletion)?;
        }
        if at <= draft.now() {
            return Err(Refusal::explained(Problem::INVALID_FIELD, "`expiresAt` must be in the future"));
        }
        require_format(draft, FORMAT)?;
        record.expire(number, at);
        Ok(())
    }
}

/// The error for a copy that would outlive its source.
pub(in crate::store) fn not_kept() -> Refusal {
    Refusal::explained(Problem::PROVIDER_NOT_SUPPORTED, "a version has an expiry, which the destination cannot keep")
}
