//! The holders of a rotation's old value and its reasons to wait, in the words of both clients.

use super::{Rotation, State};

impl Rotation {
    /// The known users of the old version, one on each line, and the reason to wait for those that have moved.
    pub fn holders(&self) -> Vec<String> {
        let from = self.from_version;
        let Some(usage) = &self.usage else {
            return vec![format!("the users of version {from} are shown to those who may read the secret's metadata")];
        };

        let have_all_fetched = !usage.readers.is_empty() && usage.readers.iter().all(|reader| reader.fetched);
        let wait = (have_all_fetched && !usage.is_unused() && self.state == State::OverlapDone).then(|| {
            format!("version {from} is kept for 10 minutes after its last read, since instances can share a name")
        });
        usage.users(from, self.to_version).into_iter().chain(wait).collect()
    }

    /// The sentence that the old version has no user, if that is known.
    pub fn unused_sentence(&self) -> Option<String> {
        let usage = self.usage.as_ref()?;
        let from = self.from_version;
        usage.may_end_overlap().then(|| {
            if usage.readers.is_empty() {
                format!("nobody has used version {from} in the last 10 minutes")
            } else {
                format!(
                    "each recent reader of version {from} has fetched the new value, so you can complete the rotation"
                )
            }
        })
    }

    /// The call to another system that is not done yet, with the reason.
    pub fn pending_sentence(&self) -> Option<String> {
        let pending = self.pending.as_ref()?;
        let call = pending.activity();
        Some(match &pending.cause {
            Some(cause) if pending.waits_for_users() => {
                format!("the hook revokes the new value once it is unused: {cause}")
            }
            Some(cause) => format!("{call}: {cause}"),
            None => call.to_owned(),
        })
    }

    /// The time at which a call that has failed is repeated. Each client shows it as it shows its other times.
    pub fn next_attempt(&self) -> Option<&str> {
        let failed = self.pending.as_ref().filter(|pending| pending.cause.is_some() && !pending.waits_for_users())?;
        Some(&failed.next_attempt)
    }
}
