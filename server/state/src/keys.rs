//! The keys held in memory while unsealed.
//!
//! When a keyring rotation is applied, whichever node performed it, these keys are updated before the rotation becomes
//! visible.

use std::ops::Deref;
use std::sync::Arc;

use arc_swap::ArcSwapOption;
use keyward_crypto::{CryptoError, Keyring, References, RootKey};

use crate::seal::OpenedKeys;
use crate::tenant::Tenant;

/// The key material held in memory while unsealed.
pub struct Keys {
    keyring: Keyring,
    /// Wraps the keyring.
    pub root: Arc<RootKey>,
    /// Keyed references for the audit log.
    pub references: References,
}

/// Holds the keys; empty while sealed.
#[derive(Default)]
pub struct KeySlot(ArcSwapOption<Keys>);

impl Keys {
    fn new(opened: OpenedKeys) -> Self {
        let OpenedKeys { keyring, root } = opened;
        let references = keyring.references(Tenant::DEFAULT.name());
        Self { keyring, root, references }
    }
}

impl Deref for Keys {
    type Target = Keyring;

    fn deref(&self) -> &Keyring {
        &self.keyring
    }
}

impl KeySlot {
    /// The keys, while unsealed.
    pub fn load(&self) -> Option<Arc<Keys>> {
        self.0.load_full()
    }

    /// Returns whether the slot is empty.
    pub fn is_empty(&self) -> bool {
        self.0.load().is_none()
    }

    /// Installs the keys.
    pub fn fill(&self, opened: OpenedKeys) {
        self.0.store(Some(Arc::new(Keys::new(opened))));
    }

    /// Empties the slot. Existing references stay valid, and the keys are zeroized when the last is dropped.
    pub fn clear(&self) {
        self.0.store(None);
    }

    /// Decrypts the given stored keyring with the in-memory root key and installs it. Does nothing while sealed.
    ///
    /// # Errors
    /// The keyring cannot be decrypted: it was wrapped by another root key, or is damaged.
    pub fn reload(&self, sealed: &[u8]) -> Result<(), CryptoError> {
        while let Some(old) = self.load() {
            let keyring = Keyring::open_from(&old.root, old.domain(), sealed)?;
            if keyring.active_epoch() < old.active_epoch() {
                break; // older than the installed keyring
            }
            let new = Arc::new(Keys::new(OpenedKeys { keyring, root: Arc::clone(&old.root) }));
            let old = Some(old);
            let found = self.0.compare_and_swap(&old, Some(new));
            if found.as_ref().map(Arc::as_ptr) == old.as_ref().map(Arc::as_ptr) {
                break;
            }
        }
        Ok(())
    }
}

impl std::fmt::Debug for Keys {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Keys(…)")
    }
}

impl std::fmt::Debug for KeySlot {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("KeySlot").field("empty", &self.is_empty()).finish()
    }
}

#[cfg(test)]
mod tests {
    use keyward_model::{Id, SeededEntropy, Timestamp};

    use super::*;

    #[test]
    fn rotated_keyring_replaces_old_one() {
        let entropy = SeededEntropy::new(3);
        let (root, domain) = (Arc::new(RootKey::generate(&entropy)), Id([7; 16]));
        let keyring = Keyring::generate(domain, Timestamp(0), &entropy);
        let first = keyring.seal_to(&root, &entropy);
        let mut rotated = Keyring::open_from(&root, domain, &first).unwrap();
        rotated.rotate(Timestamp(1), &entropy);
        let sealed = rotated.seal_to(&root, &entropy);

        let slot = KeySlot::default();
        slot.reload(&sealed).unwrap();
        assert!(slot.is_empty(), "sealed stays sealed");
        slot.fill(OpenedKeys { keyring, root });
        let before = slot.load().unwrap().active_epoch();
        slot.reload(&sealed).unwrap();
        assert_eq!(slot.load().unwrap().active_epoch(), before + 1);
        let earlier = Keyring::open_from(&slot.load().unwrap().root, domain, &first).unwrap();
        slot.reload(&earlier.seal_to(&slot.load().unwrap().root, &entropy)).unwrap();
        assert_eq!(slot.load().unwrap().active_epoch(), before + 1, "an older keyring is ignored");
        let foreign = RootKey::generate(&entropy);
        assert!(slot.reload(&rotated.seal_to(&foreign, &entropy)).is_err());
        assert_eq!(slot.load().unwrap().active_epoch(), before + 1, "an undecryptable keyring changes nothing");
    }
}
