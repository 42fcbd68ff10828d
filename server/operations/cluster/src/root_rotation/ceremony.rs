//! The rotation in progress. It lives in the leader's memory, and changes nothing before its last key.

use std::sync::Arc;

use keyward_api::Hidden;
use keyward_api::root_rotation::{RootRotation, RootRotationKey, RootRotationRequest};
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::runtime::state::NodeState;
use keyward_crypto::RootKey;
use keyward_model::{SecretBytes, Timestamp};
use keyward_state::Barrier;
use keyward_state::seal::{self, NewSeal, SealName, SealRecord, Seals};
use tokio::sync::{Mutex, MutexGuard};

use super::commit;
use crate::ceremony::{RootCeremony, contains_share};
use crate::rekey::state::LIFETIME_S;
use crate::{rekey, seal_keys};

/// Holds the single rotation that can be in progress.
#[derive(Debug, Default)]
pub(super) struct RotationCeremony(Mutex<Option<Ceremony>>);

/// A rotation in progress.
#[derive(Debug)]
pub(super) struct Ceremony {
    /// The new root key.
    pub(super) root: Arc<RootKey>,
    /// The new records of the passphrase and of shares.
    pub(super) records: Vec<SealRecord>,
    /// The records that are replaced.
    pub(super) before: Vec<SealRecord>,
    /// Whether members that are down or sealed are left out.
    pub(super) skips_unavailable: bool,
    /// The shares that are made once the rotation is authorised.
    planned: Vec<PlannedShares>,
    /// The record whose keys are being entered: a present one, then each new one that has shares.
    awaited: SealRecord,
    is_authorised: bool,
    /// Changes with `awaited`, so that a repeated request does not count for the next seal.
    nonce: String,
    keys: Vec<SecretBytes>,
    started_at: Timestamp,
    term: Option<u64>,
}

#[derive(Debug)]
struct PlannedShares {
    seal: SealName,
    shares: u8,
    threshold: u8,
}

/// The result of one key.
#[derive(Default)]
pub(super) struct Step {
    /// New shares, by their seal.
    pub(super) shares: Vec<(SealName, Vec<SecretBytes>)>,
    /// Whether no further key is needed.
    pub(super) is_last: bool,
}

impl RotationCeremony {
    /// Locks the rotation in progress for one step. A stale one is dropped first.
    pub(super) async fn lock(&self, barrier: &Barrier) -> MutexGuard<'_, Option<Ceremony>> {
        let mut current = self.0.lock().await;
        current.take_if(|ceremony| {
            barrier.is_sealed()
                || ceremony.term != barrier.node().settled_term()
                || ceremony.started_at.plus_seconds(LIFETIME_S) <= barrier.now()
        });
        current
    }
}

impl NodeState for RotationCeremony {
    fn on_seal(&self) {
        if let Ok(mut current) = self.0.try_lock() {
            *current = None;
        }
    }
}

impl Ceremony {
    /// Validates the request, and checks the members and key services before any key is entered.
    pub(super) async fn begin(context: &Context<'_>, request: &RootRotationRequest) -> Result<Self, Refusal> {
        let barrier = &context.worker.app.barrier;
        let term = barrier.node().settled_term();
        let seals = Seals::load(context.reader())?;
        let before = seal::records(context.reader())?;

        let with = seals.chosen_or_authority(seal_keys::seal_named(request.with.as_deref())?)?;
        if with == SealName::Previous {
            return Err(Refusal::malformed("previous shares can only repeat the rekey that replaced them"));
        }
        if with.is_key_service() {
            return Err(Refusal::malformed("a key service authorises nothing: name a seal whose keys you hold"));
        }

        let awaited = seals.require(with)?.clone();
        let planned = plan_shares(request, &seals)?;
        let skips_unavailable = request.skip_unavailable;

        let root = Arc::new(RootKey::generate(barrier.entropy()));
        let given = request.passphrase.as_ref().map(Hidden::expose);
        let records = passphrase(context, given, &seals, &root).await?.into_iter().collect();

        commit::check_ready(context.worker, &seals, &root, skips_unavailable).await?;

        Ok(Self {
            root,
            records,
            before,
            skips_unavailable,
            planned,
            awaited,
            is_authorised: false,
            nonce: rekey::new_nonce(context),
            keys: Vec::new(),
            started_at: barrier.now(),
            term,
        })
    }

    pub(super) fn status(&self) -> RootRotation {
        let seal = self.awaited.name();
        RootRotation {
            started: true,
            nonce: Some(self.nonce.clone()),
            change: Some(self.describe()),
            verifying: Some(self.is_authorised),
            seal: Some(seal.as_str().to_owned()),
            key: Some(seal.key().to_owned()),
            progress: Some(self.keys.len() as u64),
            required: Some(self.awaited.threshold.into()),
            ..RootRotation::default()
        }
    }

    /// The description that key holders are asked to approve. A token is enough to choose all of it.
    fn describe(&self) -> String {
        let mut parts = vec!["a new root key".to_owned()];
        for PlannedShares { seal, shares, threshold } in &self.planned {
            parts.push(format!("{threshold} of {shares} new {}s", seal.key()));
        }
        if self.records.iter().any(|record| record.name() == SealName::Passphrase) {
            parts.push("a passphrase chosen by whoever started the rotation".to_owned());
        }
        if self.skips_unavailable {
            parts.push("without members that are down or sealed".to_owned());
        }
        parts.join(", ")
    }

    /// Adds the request's key. Keys that turn out to be wrong are dropped, and can be entered again.
    pub(super) async fn accept_key(
        &mut self,
        context: &Context<'_>,
        entered: &RootRotationKey,
    ) -> Result<Step, Refusal> {
        let seal = self.awaited.name();
        if entered.nonce != self.nonce {
            return Err(Refusal::malformed(
                "incorrect nonce supplied; `keyward operator rotate -root -status` shows the present one",
            ));
        }

        let key = seal_keys::entered_key(entered.key.expose(), seal)?;
        if contains_share(&self.keys, &key) {
            return Err(Refusal::malformed(format!("this {} has already been entered", seal.key())));
        }

        self.keys.push(key);
        if self.keys.len() < usize::from(self.awaited.threshold) {
            return Ok(Step::default());
        }

        let keys = std::mem::take(&mut self.keys);
        let (shares, next) = if self.is_authorised {
            if self.awaited.unlock(context.keys()?.domain(), &keys).is_err() {
                return Err(Refusal::malformed(format!(
                    "these are not the new {}s; nothing was changed: enter them again",
                    seal.key()
                )));
            }
            (Vec::new(), self.planned.iter().skip_while(|planned| planned.seal != seal).nth(1))
        } else {
            (self.authorise(context, keys).await?, self.planned.first())
        };

        // The holders enter each new set of shares before the rotation, so that the new root key is never wrapped by
        // shares that nobody received.
        let next = next.and_then(|next| self.records.iter().find(|record| record.name() == next.seal));
        let Some(next) = next.cloned() else { return Ok(Step { shares, is_last: true }) };
        self.awaited = next;
        self.nonce = rekey::new_nonce(context);
        Ok(Step { shares, is_last: false })
    }

    /// Checks the keys of a present seal, and makes the new shares.
    async fn authorise(
        &mut self,
        context: &Context<'_>,
        keys: Vec<SecretBytes>,
    ) -> Result<Vec<(SealName, Vec<SecretBytes>)>, Refusal> {
        let app = &context.worker.app;
        rekey::verify_keys(context, &Seals::load(context.reader())?, self.awaited.name(), keys).await?;

        let domain = context.keys()?.domain();
        let mut records = Vec::new();
        let mut made = Vec::new();
        for &PlannedShares { seal, shares, threshold } in &self.planned {
            let (record, shares) =
                NewSeal::Shamir { shares, threshold }.wrap(&self.root, domain, app.barrier.entropy())?;
            records.push(SealRecord { recovery: seal == SealName::Recovery, ..record });
            made.push((seal, shares));
        }

        self.records.extend(records);
        self.is_authorised = true;
        Ok(made)
    }
}

/// The numbers of the new shares: as requested, or else as they are.
fn plan_shares(request: &RootRotationRequest, seals: &Seals) -> Result<Vec<PlannedShares>, Refusal> {
    let signed = |number: u64| i64::try_from(number).unwrap_or(i64::MAX);
    let mut planned = Vec::new();
    for (seal, shares, threshold) in [
        (SealName::Shamir, request.secret_shares, request.secret_threshold),
        (SealName::Recovery, request.recovery_shares, request.recovery_threshold),
    ] {
        let requested = seal_keys::share_numbers(shares.map(signed), threshold.map(signed))?;
        if requested.is_some() || seals.has(seal) {
            let present = seals.require(seal)?;
            let (shares, threshold) = requested.unwrap_or((present.shares, present.threshold));
            planned.push(PlannedShares { seal, shares, threshold });
        }
    }
    Ok(planned)
}

/// The record of the new passphrase, if the installation has that seal.
async fn passphrase(
    context: &Context<'_>,
    given: Option<&str>,
    seals: &Seals,
    root: &Arc<RootKey>,
) -> Result<Option<SealRecord>, Refusal> {
    if !seals.has(SealName::Passphrase) && given.is_none() {
        return Ok(None);
    }

    seals.require(SealName::Passphrase)?;
    let passphrase = rekey::new_passphrase(given)?;
    let app = &context.worker.app;

    // The comparison tells whether a guess is right, like any other attempt.
    app.state::<RootCeremony>().check_rate_limit(context.request.source)?;
    let copy = vec![SecretBytes::new(passphrase.expose().clone())];
    if seal_keys::unlock(seals, SealName::Passphrase, copy).await?.is_some() {
        return Err(Refusal::malformed(
            "the new passphrase is the present one, and would open the new root key: choose another",
        ));
    }

    let root = Arc::clone(root);
    let domain = context.keys()?.domain();
    let barrier = Arc::clone(&app.barrier);
    let wrap = move || NewSeal::Passphrase(passphrase).wrap(&root, domain, barrier.entropy());
    Ok(Some(seal_keys::blocking(wrap).await??.0))
}
