//! State of the unseal and root generation ceremonies. The shares submitted so far are held only in memory and wiped
//! when the ceremony ends.

use std::net::IpAddr;
use std::num::NonZeroU32;

use governor::clock::{Clock as _, DefaultClock};
use governor::{DefaultKeyedRateLimiter, Quota, RateLimiter};
use keyward_core::error::Refusal;
use keyward_core::runtime::state::NodeState;
use keyward_model::{Entropy, Id, Secret, SecretBytes, Timestamp};
use keyward_state::seal::SealName;
use parking_lot::{Mutex, MutexGuard};
use subtle::ConstantTimeEq as _;

/// Maximum passphrase attempts per source address per minute.
const TRIES_PER_MINUTE: NonZeroU32 = NonZeroU32::MIN.saturating_add(9);
/// Seconds after which an unfinished root generation and its shares are discarded.
const GENERATION_TTL_S: i64 = 3600;

/// The unseal ceremony in progress.
#[derive(Debug, Default)]
pub struct UnsealCeremony(Mutex<Unseal>);

#[derive(Debug, Default)]
struct Unseal {
    seal: Option<SealName>,
    nonce: String,
    shares: Vec<SecretBytes>,
}

impl UnsealCeremony {
    /// Progress and nonce of the ceremony.
    pub fn progress(&self) -> (usize, String) {
        let ceremony = self.0.lock();
        (ceremony.shares.len(), ceremony.nonce.clone())
    }

    /// The seal whose shares are being entered.
    pub fn seal(&self) -> Option<SealName> {
        self.0.lock().seal
    }

    /// Ends the ceremony and wipes its shares.
    pub fn reset(&self) {
        *self.0.lock() = Unseal::default();
    }

    /// Adds a share. Once the threshold is reached, returns all shares and ends the ceremony.
    ///
    /// A duplicate share counts once. A share for a different seal starts a new ceremony.
    pub fn add(
        &self,
        seal: SealName,
        share: SecretBytes,
        threshold: u8,
        entropy: &dyn Entropy,
    ) -> Option<Vec<SecretBytes>> {
        let mut ceremony = self.0.lock();
        if ceremony.seal != Some(seal) {
            *ceremony = Unseal { seal: Some(seal), ..Unseal::default() };
        }
        if !contains_share(&ceremony.shares, &share) {
            ceremony.shares.push(share);
        }
        if ceremony.nonce.is_empty() {
            ceremony.nonce = Id::random(entropy).to_uuid();
        }

        if ceremony.shares.len() < usize::from(threshold) {
            return None;
        }
        Some(std::mem::take(&mut *ceremony).shares)
    }
}

/// Whether `share` is among `shares`.
pub fn contains_share(shares: &[SecretBytes], share: &SecretBytes) -> bool {
    shares.iter().any(|known| known.expose().ct_eq(share.expose()).into())
}

/// The root token generation in progress, if any. The new token can only be decoded with the initiator's one-time
/// password.
#[derive(Debug)]
pub struct RootCeremony {
    current: Mutex<Option<Generation>>,
    /// Allows one verification at a time, because checking a passphrase costs memory and time.
    pub verification_lock: tokio::sync::Mutex<()>,
    tries: DefaultKeyedRateLimiter<IpAddr>,
}

#[derive(Debug)]
struct Generation {
    seal: SealName,
    /// The name of the token's tenant, unless that is `default`.
    tenant: Option<String>,
    nonce: String,
    otp: Secret<String>,
    started_at: Timestamp,
    shares: Vec<SecretBytes>,
}

impl Default for RootCeremony {
    fn default() -> Self {
        Self {
            current: Mutex::default(),
            verification_lock: tokio::sync::Mutex::default(),
            tries: RateLimiter::keyed(Quota::per_minute(TRIES_PER_MINUTE)),
        }
    }
}

impl RootCeremony {
    /// Counts one passphrase attempt against the rate limit of `source`.
    ///
    /// # Errors
    /// [`Refusal::TooMany`].
    pub fn check_rate_limit(&self, source: IpAddr) -> Result<(), Refusal> {
        self.tries.retain_recent(); // there are never many
        let wait = |until: governor::NotUntil<_>| until.wait_time_from(DefaultClock::default().now()).as_secs() + 1;
        self.tries.check_key(&source).map_err(|until| Refusal::TooMany(wait(until)))
    }

    fn current(&self, now: Timestamp) -> MutexGuard<'_, Option<Generation>> {
        let mut current = self.current.lock();
        if current.as_ref().is_some_and(|generation| generation.started_at.plus_seconds(GENERATION_TTL_S) <= now) {
            *current = None;
        }
        current
    }

    /// Returns the nonce of the generation in progress and the number of shares submitted.
    pub fn progress(&self, now: Timestamp) -> Option<(String, usize)> {
        self.current(now).as_ref().map(|generation| (generation.nonce.clone(), generation.shares.len()))
    }

    /// The seal that authorises the generation in progress.
    pub fn seal(&self, now: Timestamp) -> Option<SealName> {
        self.current(now).as_ref().map(|generation| generation.seal)
    }

    /// The tenant of the generation in progress, unless that is `default`.
    pub fn tenant(&self, now: Timestamp) -> Option<String> {
        self.current(now).as_ref()?.tenant.clone()
    }

    /// Starts a generation authorised by `seal`. The token will be encoded with `otp`.
    ///
    /// # Errors
    /// A generation is already in progress.
    pub fn begin(
        &self,
        seal: SealName,
        tenant: Option<String>,
        otp: Secret<String>,
        now: Timestamp,
        entropy: &dyn Entropy,
    ) -> Result<(), Refusal> {
        let mut current = self.current(now);
        if current.is_some() {
            return Err(Refusal::malformed("root generation already in progress"));
        }
        let nonce = Id::random(entropy).to_uuid();
        *current = Some(Generation { seal, tenant, nonce, otp, started_at: now, shares: Vec::new() });
        Ok(())
    }

    /// Cancels the generation in progress, if any, and wipes its shares.
    pub fn cancel(&self) {
        *self.current.lock() = None;
    }

    /// Adds a share to the generation with this nonce. Once the threshold is reached, returns all shares. The
    /// generation stays open for new shares in case these are invalid.
    ///
    /// # Errors
    /// No such generation is in progress, or the share is a duplicate.
    pub fn add(
        &self,
        nonce: &str,
        share: SecretBytes,
        threshold: u8,
        now: Timestamp,
    ) -> Result<Option<Vec<SecretBytes>>, Refusal> {
        let mut current = self.current(now);
        let generation = current.as_mut().ok_or_else(not_in_progress)?;
        if generation.nonce != nonce {
            return Err(Refusal::malformed(
                "incorrect nonce supplied; the nonce is shown by the status of the root generation",
            ));
        }
        if contains_share(&generation.shares, &share) {
            return Err(Refusal::malformed("given key has already been provided during this generation operation"));
        }

        generation.shares.push(share);
        if generation.shares.len() < usize::from(threshold) {
            return Ok(None);
        }
        Ok(Some(std::mem::take(&mut generation.shares)))
    }

    /// Ends the generation with this nonce after its shares were verified, and returns its one-time password and tenant.
    ///
    /// # Errors
    /// The generation has already ended.
    pub fn finish(&self, nonce: &str, now: Timestamp) -> Result<(Secret<String>, Option<String>), Refusal> {
        // The generation may have been cancelled and begun again during the verification. The shares authorise only the
        // one for which they were entered.
        let finished = self.current(now).take_if(|generation| generation.nonce == nonce);
        finished.map(|generation| (generation.otp, generation.tenant)).ok_or_else(not_in_progress)
    }
}

fn not_in_progress() -> Refusal {
    Refusal::malformed("no root generation in progress")
}

impl NodeState for UnsealCeremony {
    fn on_seal(&self) {
        self.reset();
    }
}

impl NodeState for RootCeremony {
    fn on_seal(&self) {
        self.cancel();
    }
}

#[cfg(test)]
mod tests {
    use keyward_model::SeededEntropy;

    use super::*;

    fn share(byte: u8) -> SecretBytes {
        SecretBytes::new(vec![byte; 33])
    }

    #[test]
    fn generation_rejects_duplicate_shares_and_survives_invalid_ones() {
        let generating = RootCeremony::default();
        let entropy = SeededEntropy::new(1);
        let now = Timestamp(0);
        assert!(generating.add("", share(1), 2, now).is_err(), "no generation is in progress");
        generating.begin(SealName::Shamir, None, Secret::new("otp".into()), now, &entropy).unwrap();
        assert!(generating.begin(SealName::Shamir, None, Secret::new("mine".into()), now, &entropy).is_err());
        let nonce = generating.progress(now).unwrap().0;
        assert!(generating.add("other", share(1), 2, now).is_err());
        for _ in 0..2 {
            assert!(generating.add(&nonce, share(1), 2, now).unwrap().is_none());
            assert!(generating.add(&nonce, share(1), 2, now).is_err());
            assert_eq!(generating.progress(now), Some((nonce.clone(), 1)));
            assert_eq!(generating.add(&nonce, share(2), 2, now).unwrap().unwrap().len(), 2);
            assert_eq!(generating.progress(now), Some((nonce.clone(), 0)));
        }
        assert!(generating.finish("other", now).is_err());
        assert_eq!(generating.finish(&nonce, now).unwrap().0.expose(), "otp");
        assert!(generating.finish(&nonce, now).is_err(), "once");
    }

    #[test]
    fn unfinished_generation_expires() {
        let generating = RootCeremony::default();
        let entropy = SeededEntropy::new(1);
        let now = Timestamp(0);
        generating.begin(SealName::Shamir, None, Secret::new("otp".into()), now, &entropy).unwrap();
        assert!(generating.progress(now.plus_seconds(GENERATION_TTL_S - 1)).is_some());
        assert!(generating.progress(now.plus_seconds(GENERATION_TTL_S)).is_none());
    }

    #[test]
    fn passphrase_rate_limit_is_per_source() {
        let generating = RootCeremony::default();
        let a = IpAddr::from([127, 0, 0, 1]);
        let b = IpAddr::from([127, 0, 0, 2]);
        assert_eq!((0..20).filter(|_| generating.check_rate_limit(a).is_ok()).count(), 10);
        assert!(generating.check_rate_limit(b).is_ok());
    }
}
