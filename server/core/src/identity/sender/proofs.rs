//! DPoP nonces and the replay cache of one process.
//!
//! A nonce is its issue time, authenticated with a key generated at startup. Only this process accepts proofs with it,
//! and it remembers them until the nonce expires. No proof is accepted twice, even if the leader changes.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use hmac::{Hmac, KeyInit as _, Mac as _};
use keyward_dpop::{Failure, Proof};
use keyward_model::{Entropy, Id, Secret};
use keyward_node::metrics::Counter;
use parking_lot::Mutex;
use sha2::{Digest as _, Sha256};

use crate::runtime::app::App;
use crate::runtime::state::{FromApp, NodeState};

/// Lifetime of a nonce.
const NONCE_TTL_MS: u64 = 120_000;
/// Age of a nonce from which the response carries a new one.
const RENEW_AFTER_MS: u64 = 60_000;
/// Width of a bucket. Proofs whose nonces fall in the same bucket are evicted together.
const BUCKET_MS: u64 = 10_000;
/// Most proofs in the cache. Exceeding the limit gives 503.
const PROOFS_MAX: usize = 2_000_000;
/// Most proofs per key in the cache.
const PER_KEY_MAX: usize = 20_000;
/// Domain separator of the nonce MAC.
const PURPOSE: &[u8] = b"keyward:dpop-nonce:v1";

/// Part of a SHA-256.
type ShortHash = [u8; 16];

/// Issues nonces and detects replayed proofs.
pub struct Proofs {
    mac: Hmac<Sha256>,
    /// Time since the process started.
    elapsed: Box<dyn Fn() -> Duration + Send + Sync>,
    used: Mutex<UsedProofs>,
    /// Number of replayed proofs.
    pub replayed: Counter,
    failures: [Counter; Failure::ALL.len()],
}

/// The reason a proof was rejected.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ProofRejection {
    /// Its nonce has expired or was not issued by this process.
    Nonce,
    /// It was already used.
    Replayed,
    /// The cache is full, for this key or overall.
    Full,
}

impl Proofs {
    /// Creates an empty cache with a new nonce key.
    pub fn new(entropy: &dyn Entropy) -> Self {
        let start = Instant::now();
        Self::with_clock(entropy, move || start.elapsed())
    }

    /// Like `new`, with a given monotonic clock.
    fn with_clock(entropy: &dyn Entropy, elapsed: impl Fn() -> Duration + Send + Sync + 'static) -> Self {
        let mut key = Secret::new([0; 64]);
        entropy.fill(key.expose_mut());
        Self {
            mac: Hmac::new(key.expose().into()),
            elapsed: Box::new(elapsed),
            used: Mutex::new(UsedProofs { buckets: Vec::new(), proofs_max: PROOFS_MAX, per_key_max: PER_KEY_MAX }),
            replayed: Counter::default(),
            failures: Default::default(),
        }
    }

    /// A fresh nonce.
    pub fn nonce(&self) -> String {
        let issued = self.now_ms().to_be_bytes();
        let mac = self.mac.clone().chain_update(PURPOSE).chain_update(issued).finalize().into_bytes();
        URL_SAFE_NO_PAD.encode([&issued[..], &mac[..16]].concat())
    }

    /// Accepts a proof that passed all other checks. A retry of the same `request` may present it again. Returns
    /// whether the client should get a new nonce.
    ///
    /// # Errors
    /// [`ProofRejection`]; nothing is cached then.
    pub fn accept(&self, proof: &Proof, request: Id) -> Result<bool, ProofRejection> {
        let issued_ms = self.issued_ms(&proof.nonce).ok_or(ProofRejection::Nonce)?;
        let key = short_hash(&[&proof.jkt]);
        let id = short_hash(&[&proof.jkt, &proof.jti]);
        let mut used = self.used.lock();

        // INVARIANT: the clock is read under the lock. With an earlier time, a waiting thread could accept a proof that
        // was evicted meanwhile.
        let now_ms = self.now_ms();
        let age_ms = now_ms.saturating_sub(issued_ms);
        if age_ms > NONCE_TTL_MS {
            return Err(ProofRejection::Nonce);
        }

        used.evict_expired(now_ms);
        let outcome = used.insert(issued_ms / BUCKET_MS, key, id, request);
        drop(used);
        if outcome == Err(ProofRejection::Replayed) {
            self.replayed.increment();
        }
        outcome.map(|()| age_ms >= RENEW_AFTER_MS)
    }

    /// Returns the number of cached proofs.
    pub fn cached_count(&self) -> usize {
        let mut used = self.used.lock();
        used.evict_expired(self.now_ms());
        used.buckets.iter().map(|bucket| bucket.proofs.len()).sum()
    }

    /// Counts a rejected proof.
    pub fn count_failure(&self, failure: Failure) {
        if let Some(count) = self.failures.get(failure as usize) {
            count.increment();
        }
    }

    /// Returns the number of rejected proofs per failed check.
    pub fn failures(&self) -> impl Iterator<Item = (&'static str, u64)> {
        Failure::ALL.iter().zip(&self.failures).map(|(failure, count)| (failure.step(), count.get()))
    }

    fn now_ms(&self) -> u64 {
        u64::try_from((self.elapsed)().as_millis()).unwrap_or(u64::MAX)
    }

    /// Returns the issue time of a nonce, if this process issued it.
    fn issued_ms(&self, nonce: &str) -> Option<u64> {
        let bytes: [u8; 24] = URL_SAFE_NO_PAD.decode(nonce).ok()?.try_into().ok()?;
        let (issued, mac) = bytes.split_first_chunk()?;
        self.mac.clone().chain_update(PURPOSE).chain_update(issued).verify_truncated_left(mac).ok()?;
        Some(u64::from_be_bytes(*issued))
    }
}

/// Used proofs, bucketed by the issue time of their nonce, so that eviction drops whole buckets.
struct UsedProofs {
    buckets: Vec<Bucket>,
    proofs_max: usize,
    per_key_max: usize,
}

struct Bucket {
    number: u64,
    /// The request id of each proof.
    proofs: HashMap<ShortHash, Id>,
    /// The number of proofs per key.
    per_key: HashMap<ShortHash, usize>,
}

impl UsedProofs {
    /// Drops the buckets whose last nonce has expired.
    fn evict_expired(&mut self, now_ms: u64) {
        self.buckets
            .retain(|bucket| (bucket.number + 1).saturating_mul(BUCKET_MS).saturating_add(NONCE_TTL_MS) > now_ms);
    }

    fn insert(&mut self, number: u64, key: ShortHash, id: ShortHash, request: Id) -> Result<(), ProofRejection> {
        if let Some(before) = self.buckets.iter().find_map(|bucket| bucket.proofs.get(&id)) {
            return if *before == request { Ok(()) } else { Err(ProofRejection::Replayed) };
        }

        let all: usize = self.buckets.iter().map(|bucket| bucket.proofs.len()).sum();
        let per_key: usize = self.buckets.iter().filter_map(|bucket| bucket.per_key.get(&key)).sum();
        if all >= self.proofs_max || per_key >= self.per_key_max {
            return Err(ProofRejection::Full);
        }

        let index = match self.buckets.iter().position(|bucket| bucket.number == number) {
            Some(index) => index,
            None => {
                self.buckets.push(Bucket { number, proofs: HashMap::new(), per_key: HashMap::new() });
                self.buckets.len() - 1
            }
        };
        if let Some(bucket) = self.buckets.get_mut(index) {
            bucket.proofs.insert(id, request);
            *bucket.per_key.entry(key).or_default() += 1;
        }

        Ok(())
    }
}

/// The first half of the SHA-256 of texts, with a zero between them.
fn short_hash(texts: &[&str]) -> ShortHash {
    let digest = Sha256::digest(texts.join("\0"));
    let mut truncated = [0; 16];
    truncated.copy_from_slice(&digest[..16]);
    truncated
}

impl FromApp for Proofs {
    fn from_app(app: &App) -> Self {
        Self::new(app.barrier.entropy())
    }
}

impl NodeState for Proofs {
    fn is_shared() -> bool {
        true
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering};

    use keyward_model::SeededEntropy;

    use super::*;

    /// Returns a cache with a manual clock, in milliseconds.
    fn cache(seed: u64) -> (Proofs, Arc<AtomicU64>) {
        let clock = Arc::new(AtomicU64::new(5_000));
        let read = Arc::clone(&clock);
        let elapsed = move || Duration::from_millis(read.load(Ordering::SeqCst));
        (Proofs::with_clock(&SeededEntropy::new(seed), elapsed), clock)
    }

    fn proof(jkt: &str, jti: &str, nonce: &str) -> Proof {
        Proof { jkt: jkt.into(), jti: jti.into(), nonce: nonce.into(), iat: 0 }
    }

    const FIRST: Id = Id([1; 16]);
    const SECOND: Id = Id([2; 16]);

    #[test]
    fn proof_is_accepted_once() {
        let (proofs, clock) = cache(1);
        let nonce = proofs.nonce();
        assert_eq!(proofs.accept(&proof("k", "a", &nonce), FIRST), Ok(false));
        assert_eq!(proofs.accept(&proof("k", "a", &nonce), SECOND), Err(ProofRejection::Replayed));
        assert_eq!(proofs.accept(&proof("k", "a", &nonce), FIRST), Ok(false), "a retry of the same request");
        assert_eq!(proofs.accept(&proof("k", "b", &nonce), SECOND), Ok(false));
        assert_eq!(proofs.accept(&proof("l", "a", &nonce), SECOND), Ok(false));
        clock.fetch_add(NONCE_TTL_MS, Ordering::SeqCst);
        let renewed = proofs.nonce();
        assert_eq!(
            proofs.accept(&proof("k", "a", &renewed), SECOND),
            Err(ProofRejection::Replayed),
            "also with another nonce"
        );
        assert_eq!(proofs.accept(&proof("k", "c", &nonce), SECOND), Ok(true), "the last moment");
        assert_eq!((proofs.cached_count(), proofs.replayed.get()), (4, 2));
    }

    #[test]
    fn proofs_expire_with_their_nonce() {
        let (proofs, clock) = cache(1);
        let nonce = proofs.nonce();
        assert_eq!(proofs.accept(&proof("k", "a", &nonce), FIRST), Ok(false));
        clock.fetch_add(RENEW_AFTER_MS, Ordering::SeqCst);
        assert_eq!(proofs.accept(&proof("k", "b", &nonce), FIRST), Ok(true));
        clock.fetch_add(NONCE_TTL_MS - RENEW_AFTER_MS + 1, Ordering::SeqCst);
        assert_eq!(proofs.accept(&proof("k", "a", &nonce), SECOND), Err(ProofRejection::Nonce));
        assert_eq!(proofs.accept(&proof("k", "c", &nonce), SECOND), Err(ProofRejection::Nonce));
        clock.fetch_add(BUCKET_MS, Ordering::SeqCst);
        assert_eq!(proofs.cached_count(), 0);
        assert_eq!(proofs.accept(&proof("k", "a", &nonce), SECOND), Err(ProofRejection::Nonce));
    }

    #[test]
    fn rejects_nonce_of_another_process() {
        let (proofs, _) = cache(1);
        let (other, _) = cache(2);
        let nonce = other.nonce();
        for nonce in
            [nonce.as_str(), "", "x", &nonce[1..], &format!("{nonce}A"), &nonce.replace(&nonce[..8], "AAAAAAAA")]
        {
            assert_eq!(proofs.accept(&proof("k", "a", nonce), FIRST), Err(ProofRejection::Nonce), "{nonce}");
        }
        assert_eq!(proofs.cached_count(), 0);
    }

    #[test]
    fn full_cache_rejects_without_evicting() {
        let (proofs, clock) = cache(1);
        {
            let mut used = proofs.used.lock();
            (used.proofs_max, used.per_key_max) = (5, 2);
        }
        let nonce = proofs.nonce();
        let take = |jkt: &str, jti: &str, nonce: &str| {
            proofs.accept(&proof(jkt, jti, nonce), Id::random(&SeededEntropy::new(3)))
        };
        assert_eq!([take("k", "a", &nonce), take("k", "b", &nonce)], [Ok(false); 2]);
        clock.fetch_add(BUCKET_MS * 3, Ordering::SeqCst);
        let later = proofs.nonce();
        assert_eq!(take("k", "c", &later), Err(ProofRejection::Full), "the key is at its limit");
        assert_eq!([take("l", "a", &later), take("l", "b", &later), take("m", "a", &later)], [Ok(false); 3]);
        assert_eq!(take("n", "a", &later), Err(ProofRejection::Full));
        assert_eq!(proofs.accept(&proof("k", "a", &nonce), SECOND), Err(ProofRejection::Replayed));
        clock.fetch_add(NONCE_TTL_MS - BUCKET_MS, Ordering::SeqCst);
        assert_eq!(take("k", "c", &later), Ok(true), "expired proofs free capacity");
        assert_eq!(proofs.cached_count(), 4);
    }

    #[test]
    fn only_one_concurrent_use_is_accepted() {
        let proofs = cache(1).0;
        let nonce = proofs.nonce();
        for round in 0..100 {
            let id = format!("id{round}");
            let used = std::thread::scope(|scope| {
                let take = |number: u8| (&proofs, &nonce, &id, number);
                let threads: Vec<_> = (0..4)
                    .map(take)
                    .map(|(proofs, nonce, id, number)| {
                        scope.spawn(move || proofs.accept(&proof("k", id, nonce), Id([number; 16])).is_ok())
                    })
                    .collect();
                threads.into_iter().filter(|_| true).map(|thread| thread.join().unwrap()).filter(|used| *used).count()
            });
            assert_eq!(used, 1);
        }
    }
}
