//! Login MFA: TOTP methods, people's keys, and enforcements.

use std::collections::BTreeSet;

use super::{Reader, Sink};
use crate::error::Error;
use crate::item::{ImportItem, State};

const LEFT_OUT: &str = "left out by -without-mfa: its logins need no second factor until you create it again";
const ENROLMENT: &str = "a person who has no key yet can enrol one here at the next login, with the password alone";

impl Reader<'_> {
    /// Reads the keys before the enforcements, so that nobody who has one is asked to enrol.
    ///
    /// # Errors
    /// `sink` fails, or an entry cannot be read.
    pub(in super::super) fn mfa(&self, sink: Sink<'_>) -> Result<(), Error> {
        let mut methods = BTreeSet::new();
        for method in self.snapshot.totp_methods() {
            let method = method?;
            sink(ImportItem::new(format!("identity/mfa/method/totp/{}", method.id), &method))?;
            methods.insert(method.id);
        }

        for key in self.snapshot.totp_keys() {
            let key = key?;
            if methods.contains(&key.method_id) {
                sink(ImportItem::new(format!("identity/mfa/key/{}/{}", key.entity_id, key.method_id), &key))?;
            }
        }

        for found in self.snapshot.mfa_enforcements() {
            let found = found?;
            let name = format!("identity/mfa/login-enforcement/{}", found.name);
            sink(if self.options.without_mfa {
                ImportItem::with_state(name, State::Skipped(LEFT_OUT.into()))
            } else {
                ImportItem::new(name, &found).with_note(Some(ENROLMENT.into()))
            })?;
        }

        Ok(())
    }
}
