//! Keys and roles of SSH mounts.

use keyward_snapshot::Mount;

use super::database::body;
use super::{Reader, Sink, or_unreadable};
use crate::error::Error;
use crate::item::{ImportItem, State};

impl Reader<'_> {
    /// Reads the keys of the authority, and then the roles.
    pub(super) fn ssh(&self, mount: &Mount, sink: Sink<'_>) -> Result<(), Error> {
        let authority = self.snapshot.ssh_authority(mount).transpose();
        for definition in authority.into_iter().chain(self.snapshot.ssh_roles(mount)) {
            sink(or_unreadable(definition, |definition| {
                let body = body(&definition)?;
                let Some(mode) = body["key_type"].as_str().filter(|mode| *mode != "ca") else {
                    return Ok(ImportItem::new(definition.path, &body));
                };
                let why = format!("Keyward has no SSH roles with key_type {mode}; give their hosts certificates");
                Ok(ImportItem::with_state(definition.path, State::Skipped(why)))
            })?)?;
        }
        Ok(())
    }
}
