//! One import: planned with a dry run on the server, then applied.

use keyward_api::import::{BeginRequest, Hidden, Source, SourceStatus};
use keyward_model::{Clock as _, SystemClock, Timestamp};
use keyward_sdk::Client;
use keyward_snapshot::Snapshot;

use crate::names::Names;
use crate::pass::{self, Plan};
use crate::read::Reader;
use crate::send::Sender;
use crate::{Error, Report, rules, unsupported};

/// Import options; the flags of `keyward migrate open`.
#[derive(clap::Args, Debug)]
pub struct Options {
    /// Import a mount at another path and rewrite the policies: secret=vault-secret, auth/approle=auth/vault-approle
    #[arg(long, value_name = "OLD=NEW")]
    pub mount: Vec<String>,
    /// Rename a policy, also in roles, users and tokens; NAME=NAME uses the existing policy
    #[arg(long, value_name = "OLD=NEW")]
    pub policy: Vec<String>,
    /// Overwrite local changes at this path, or below it if it ends in `/`
    #[arg(long, value_name = "PATH")]
    pub replace: Vec<String>,
    /// Also import root tokens; requires a root token
    #[arg(long)]
    pub root_tokens: bool,
    /// Import no login enforcements, so that no login is asked for a second factor
    #[arg(long)]
    pub without_mfa: bool,
    /// Import only the root namespace of an OpenBao that has others
    #[arg(long)]
    pub without_namespaces: bool,
    /// Continue even if some policies, entities, groups or revocation lists cannot be imported
    #[arg(long)]
    pub partial: bool,
    /// Continue even if a later snapshot of this Vault was imported; its changes are reverted
    #[arg(long)]
    pub older: bool,
}

/// Receives messages for the user while an import runs.
pub trait Reporter {
    /// Replaces the progress line; an empty text clears it.
    fn progress(&mut self, text: &str);

    /// Shows a message that must remain visible.
    fn report(&mut self, text: &str);
}

/// An import that is planned and has changed nothing yet.
pub struct Import<'a> {
    snapshot: &'a Snapshot,
    options: &'a Options,
    sender: Sender<'a>,
    names: Names,
    /// The time against which both passes check expiry.
    now: Timestamp,
    plan: Plan,
}

impl<'a> Import<'a> {
    /// Asks the server what the import would do. `client` is `None` if the server is not initialised.
    ///
    /// `ask_name` is called with each name conflict, and returns another name, or an empty one to give up.
    ///
    /// # Errors
    /// The snapshot cannot be read, the server rejects a request, a conflict remains, or `ask_name` fails.
    pub fn plan<E: From<Error>>(
        client: Option<Client>,
        snapshot: &'a Snapshot,
        options: &'a Options,
        reporter: &mut dyn Reporter,
        mut ask_name: impl FnMut(&str) -> Result<String, E>,
    ) -> Result<(Self, Report), E> {
        let sender = Sender::new(client, snapshot, &options.replace)?;
        let known = sender.source_status()?;
        check(snapshot, &known, options)?;

        let mut names = Names::new(snapshot, &known, options)?;
        let now = SystemClock.now();
        while !names.resolve_conflicts(
            &pass::name_conflicts(&sender, &Reader::new(snapshot, &names, options, now))?,
            &mut ask_name,
        )? {}
        let reader = Reader::new(snapshot, &names, options, now);
        let (plan, mut planned) = Plan::make(reporter, &sender, &reader)?;
        sender.check_replace()?;
        let mut foreign_policies = pass::foreign_policies(&sender, &reader)?;
        if foreign_policies.remove("default") {
            planned
                .warn("sys/policies/acl/default", "it was changed here, and imported tokens get what it allows".into());
        }
        names.reject_foreign_policies(&foreign_policies)?;
        rules::compare(&reader, &known, &mut planned)?;
        unsupported::report(&reader, &mut planned)?;
        Ok((Self { snapshot, options, sender, names, now, plan }, planned))
    }

    /// Sets the client for a server that was initialised after the planning.
    pub fn connect(&mut self, client: Client) {
        self.sender.connect(client);
    }

    /// Applies the plan. `done`, which starts as [`Report::again`], also records what was imported before an error.
    ///
    /// # Errors
    /// The snapshot cannot be read, or the server rejects a request. Running the import again continues it.
    pub fn apply(self, reporter: &mut dyn Reporter, done: &mut Report) -> Result<(), Error> {
        let Self { snapshot, options, mut sender, names, now, plan } = self;
        let token_key = snapshot.token_hmac_key()?.map(Hidden);
        let index = snapshot.info().raft_index.unwrap_or_default();
        sender.begin(&BeginRequest { source: Source { index, ..names.source() }, token_key })?;
        plan.apply(reporter, &sender, &Reader::new(snapshot, &names, options, now), done)
    }
}

/// Rejects risky imports that the user has not confirmed with a flag.
fn check(snapshot: &Snapshot, known: &SourceStatus, options: &Options) -> Result<(), Error> {
    let last = known.source.as_ref().map_or(0, |source| source.index);
    if let Some(index) = snapshot.info().raft_index.filter(|index| *index < last && !options.older) {
        return Err(Error::Blocked(format!(
            "a later snapshot of this Vault was already imported (Raft index {last}; this one has {index}); nothing was changed\n\
             this one would undo that import and restore tokens that were revoked since\n\
             if that is what you want: -older"
        )));
    }

    let namespaces = snapshot.namespaces()?;
    if !namespaces.is_empty() && !options.without_namespaces {
        return Err(Error::Blocked(format!(
            "the snapshot has namespaces ({}), which cannot be imported; nothing was changed\n\
             to import everything outside them: -without-namespaces",
            Report::summarize(&namespaces)
        )));
    }

    let totp = snapshot.totp_methods().map(|found| Ok(found?.id)).collect::<Result<Vec<_>, Error>>()?;
    let mut enforcements = snapshot.mfa_enforcements().collect::<Result<Vec<_>, _>>()?;
    enforcements.retain(|found| !found.mfa_method_ids.iter().all(|id| totp.contains(id)));

    let enforced: Vec<_> = enforcements.into_iter().map(|found| found.name).collect();
    if !enforced.is_empty() && !options.without_mfa {
        return Err(Error::Blocked(format!(
            "logins to this Vault use a second factor other than TOTP ({}), which Keyward lacks; nothing was changed\n\
             to allow all logins without one, until you create the enforcements again: -without-mfa",
            Report::summarize(&enforced)
        )));
    }

    Ok(())
}
