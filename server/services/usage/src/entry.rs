//! Reads and denials as audit records carry them. A new layout needs a new variant.

use std::borrow::Cow;
use std::sync::Arc;

use keyward_core::audit::origins::OriginRef;
use keyward_model::{Id, Timestamp};
use serde::{Deserialize, Serialize};

use crate::Subject;
use crate::callers::{Descent, Origins};
use crate::counter::Counter;
use crate::denied::Denied;
use crate::key::{SecretKey, Version};
use crate::query::Kind;
use crate::read::{Flags, Read, ReadKind};

#[derive(Serialize, Deserialize)]
pub(crate) enum Entry<'a> {
    /// Encoded as a zero.
    Padding,
    /// Applies to the reads that follow it.
    Caller {
        name: &'a str,
        origins: Cow<'a, [OriginRef]>,
        descent: Descent,
        mount: (Id, &'a str),
    },
    Read {
        key: SecretKey,
        kind: Kind,
        path: &'a str,
        is_sensitive: bool,
        version: Version,
        way: ReadKind,
        flags: Flags,
        at: Timestamp,
    },
    Denial(Denied, Timestamp),
}

/// Counts the entries of one ciphertext; `None` if they are malformed.
pub(crate) fn count_all(mut entries: &[u8], counter: &Counter) -> Option<()> {
    let mut caller = None;
    while !entries.is_empty() {
        let (entry, rest) = postcard::take_from_bytes::<Entry<'_>>(entries).ok()?;
        entries = rest;
        match entry {
            Entry::Padding => break,
            Entry::Caller { name, origins, descent, mount } => {
                caller = Some((Subject::named(name), Origins { all: Arc::from(origins), descent }, mount));
            }
            Entry::Read { key, kind, path, is_sensitive, version, way, flags, at } => {
                let (subject, origins, mount) = caller.as_ref()?;
                let read = Read { key, kind, mount: *mount, path, is_sensitive, version, subject, way, flags, at };
                counter.count_by(&read, Some(origins));
            }
            Entry::Denial(denied, at) => counter.count_denial(denied, at),
        }
    }
    Some(())
}
