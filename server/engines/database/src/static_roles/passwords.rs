//! The steps that change the passwords of a static role's users.

use keyward_api::outcome::{Accepted, HarmKind};
use keyward_api::rotations::READ_IS_USE_S;
use keyward_core::error::Refusal;
use keyward_core::pipeline::passes_on;
use keyward_core::pipeline::registry::Registry;
use keyward_model::Timestamp;
use keyward_model::event::EventKind;
use keyward_sql::{Database, Error, ErrorKind};
use keyward_usage::{Evidence, OldValue, SecretKey, User};

use super::link;
use super::locked::{Halt, Locked, changed_meanwhile};
use super::state::{Credential, NO_VERSION, OldCredential, Phase, Stage, StaticRole};

impl Locked<'_> {
    /// Rotates by the role's own steps, or finishes such a rotation.
    ///
    /// With `in-use` accepted, it changes the idle user although that is in use. With `breaks`, it goes on although the
    /// new credential may not work everywhere.
    pub(super) async fn rotate(&mut self, accepted: &Accepted) -> Result<(), Halt> {
        let force = accepted.covers(HarmKind::Breaks);
        link::check_allowed(self.worker, self.mount, &self.role.name, &self.role.settings)?;
        let database = self.database().await?;
        let has_idle_user = self.role.alternates() && self.role.phase == Phase::Ready;
        if has_idle_user && !accepted.covers(HarmKind::InUse) && !self.has_sent_next() {
            self.ensure_idle(&database, false).await?;
        }

        self.prepare_members(&database, force).await?;

        // The password is stored before the database gets it, so that a failure in between cannot lose it.
        if self.role.next.is_none() {
            let password = link::generate_password(self.worker, self.mount, &self.role.settings)?;
            let stage = |role: &mut StaticRole, now: Timestamp| {
                if role.holder.is_some() || role.next.is_some() {
                    return Err(changed_meanwhile());
                }
                role.stage(password.clone(), now);
                role.due = role.due.min(now);
                Ok(())
            };
            self.update(EventKind::RotationStarted, stage).await?;
        }

        let next = self.role.next.as_ref().ok_or_else(changed_meanwhile)?.credential.clone();
        let before = match self.send(&database, &next).await {
            Err(halt) if halt.is_rejection() => return Err(self.forget_rejected(next.version, halt).await),
            sent => sent?,
        };
        if has_idle_user && let Err(halt) = self.test_next(&database, &next, force).await {
            self.settle(next.version, &before).await?;
            return Err(halt);
        }

        let promote = |role: &mut StaticRole, now| {
            role.attempt_succeeded(next.version, &before);
            if role.holder.is_none() && role.promote(now) { Ok(()) } else { Err(changed_meanwhile()) }
        };
        Ok(self.update(EventKind::RotationPromoted, promote).await?)
    }

    /// Makes the old password useless, once it is unused. With `is_confirmed`, a caller says that no copy is in use.
    pub(super) async fn retire(&mut self, is_confirmed: bool) -> Result<(), Halt> {
        self.ensure_idle(&self.database().await?, is_confirmed).await?;
        if let Some(warning) = self.revoke_old().await? {
            tracing::warn!(role = ?self.role.id, "{warning}");
        }
        Ok(())
    }

    /// Makes the new credential valid beside the current one, once the idle user is unused, and tests it.
    ///
    /// # Errors
    /// See [`Halt`]. It can be repeated after each.
    pub async fn prepare_idle_user(&mut self, version: u64) -> Result<(), Halt> {
        let database = self.database().await?;
        if !self.has_sent_next() {
            self.ensure_idle(&database, false).await?;
        }
        self.prepare_members(&database, false).await?;
        self.set_password(version).await?;
        self.test_next(&database, self.role.version(version).ok_or_else(changed_meanwhile)?, false).await
    }

    /// Gives the database the password of a stored version.
    ///
    /// # Errors
    /// See [`Halt`]. It can be repeated after each.
    pub async fn set_password(&mut self, version: u64) -> Result<(), Halt> {
        let credential = self.role.version(version).ok_or_else(changed_meanwhile)?.clone();
        let database = self.database().await?;
        let before = self.send(&database, &credential).await?;
        Ok(self.settle(version, &before).await?)
    }

    /// Gives a single user the password of `version` again, unless it never had another.
    ///
    /// # Errors
    /// See [`Halt`]. It can be repeated after each.
    pub async fn restore_password(&mut self, version: u64) -> Result<(), Halt> {
        if self.role.next.as_ref().is_some_and(|next| next.stage == Stage::Stored) {
            return Ok(());
        }
        self.set_password(version).await?;
        let restored = |role: &mut StaticRole, _| {
            role.next.iter_mut().for_each(|next| next.stage = Stage::Stored);
            Ok(())
        };
        Ok(self.update(EventKind::SysConfig, restored).await?)
    }

    /// Gives the user of the old credential a password that nobody knows. Its open sessions stay. Returns a warning if
    /// the old password still works.
    ///
    /// # Errors
    /// See [`Halt`]. It can be repeated after each.
    pub async fn revoke_old(&mut self) -> Result<Option<&'static str>, Halt> {
        let Some(OldCredential { credential, .. }) = self.role.old.clone() else { return Ok(None) };
        let database = self.database().await?;
        let unknown = Credential {
            version: NO_VERSION,
            password: link::generate_password(self.worker, self.mount, &self.role.settings)?,
            ..credential.clone()
        };
        let before = self.send(&database, &unknown).await?;

        // An operator's statements may keep it, as MySQL's `RETAIN CURRENT PASSWORD` does. Keyward's own are not tested,
        // since a failed login can raise an alarm.
        let is_kept =
            !before.settings.rotation_statements.is_empty() && test_login(&database, &credential).await.is_ok();
        let settle = |role: &mut StaticRole, _| {
            role.attempt_succeeded(NO_VERSION, &before);
            role.delay = None;
            Ok(())
        };
        self.update(EventKind::RotationCompleted, settle).await?;
        Ok(is_kept.then_some("the old password still works: the role's rotation_statements do not replace it"))
    }

    /// Ends the sessions of the user that had the old password, which a new one leaves open. A role with one user loses
    /// all of them. Returns a warning if one of them may have given that user a password of its own.
    ///
    /// # Errors
    /// See [`Halt`]. It can be repeated after each.
    pub async fn end_old_sessions(&mut self) -> Result<Option<&'static str>, Halt> {
        let database = self.database().await?;
        let ended = database.all_sessions(self.role.next_user(), true).await?;
        if self.role.alternates() {
            if ended > 0 {
                self.reset_idle_user(&database).await?;
            }
            return Ok(None);
        }

        let Some(current) = &self.role.current else { return Ok(None) };
        let login = database.login(&current.username, &current.password.0).await;
        let is_refused = login.is_err_and(|error| error.kind == ErrorKind::LoginRefused);
        Ok(is_refused.then_some("the new password is refused, so a session may have changed it: rotate the role again"))
    }

    /// Replaces a password that a session of the idle user may have set. Its sessions must have been ended.
    pub(super) async fn reset_idle_user(&mut self, database: &Database) -> Result<(), Halt> {
        let Some(current) = self.role.current.clone() else { return Ok(()) };
        if let Some(old) = &self.role.old {
            return test_login(database, &old.credential).await;
        }
        if self.role.next.is_some() {
            return Err(Halt::Wait("a rotation is under way".into()));
        }

        let unknown = Credential {
            version: NO_VERSION,
            username: self.role.next_user().to_owned(),
            password: link::generate_password(self.worker, self.mount, &self.role.settings)?,
            ..current
        };
        let before = self.send(database, &unknown).await?;
        self.settle(NO_VERSION, &before).await?;

        match database.all_sessions(&unknown.username, false).await? {
            0 => Ok(()),
            _ => Err(Halt::Wait("it has connected again meanwhile".into())),
        }
    }

    /// Records an attempt and makes it. After a success the caller records that, with the role that is returned.
    async fn send(&mut self, database: &Database, credential: &Credential) -> Result<StaticRole, Halt> {
        let Credential { version, username, password, .. } = credential;
        if let Some(until) = self.role.blocked_until(*version, self.now()) {
            let until = until.rounded_to_second().rfc3339();
            return Err(Halt::Wait(format!("an earlier change of a password may still take effect until {until}")));
        }

        let begin = |role: &mut StaticRole, now| {
            let is_wanted = match *version {
                NO_VERSION => role.alternates() && role.next_user() == username,
                version => role.version(version).is_some(),
            };
            if !is_wanted || role.blocked_until(*version, now).is_some() {
                return Err(changed_meanwhile());
            }
            let before = role.clone();
            role.begin_attempt(*version, now);
            Ok(before)
        };

        let before = self.update(EventKind::SysConfig, begin).await?;
        let statements = &before.settings.rotation_statements;
        let error = match database.set_password(username, &password.0, statements).await {
            Ok(()) => return Ok(before),
            Err(error) if !error.is_definite() => return Err(error.into()),
            Err(error) => Halt::from(error),
        };

        // A server that forbids the reuse of passwords rejects one that an earlier attempt has set.
        let was_sent = before.unsettled.is_some_and(|attempt| attempt.version == *version)
            || before
                .next
                .as_ref()
                .is_some_and(|next| next.credential.version == *version && next.stage > Stage::Stored);
        if was_sent && error.is_rejection() && database.login(username, &password.0).await.is_ok() {
            return Ok(before);
        }

        let undo = |role: &mut StaticRole, _| {
            role.attempt_failed(&before);
            Ok(())
        };
        self.update(EventKind::SysConfig, undo).await?;
        Err(error)
    }

    async fn settle(&mut self, version: u64, before: &StaticRole) -> Result<(), Refusal> {
        let settle = |role: &mut StaticRole, _| {
            role.attempt_succeeded(version, before);
            Ok(())
        };
        self.update(EventKind::SysConfig, settle).await
    }

    /// Removes a password that the database has rejected, so that the next attempt generates another.
    async fn forget_rejected(&mut self, version: u64, rejection: Halt) -> Halt {
        let forget = |role: &mut StaticRole, now| {
            role.forget_rejected(version, now);
            Ok(())
        };
        self.update(EventKind::SysConfig, forget).await.map_or_else(Halt::from, |()| rejection)
    }

    /// Whether the database may have the new password already.
    pub fn has_sent_next(&self) -> bool {
        self.role.next.as_ref().is_some_and(|next| next.stage > Stage::Stored)
    }

    async fn ensure_idle(&self, database: &Database, is_confirmed: bool) -> Result<(), Halt> {
        let user = self.role.next_user();
        if let Some(old) = &self.role.old {
            let value = OldValue {
                key: SecretKey::of_id(self.role.id),
                mount: self.mount,
                path: &self.role.name,
                versions: &[old.credential.version..=old.credential.version],
                created: old.credential.created,
            };
            let mut users = Box::pin(value.users(self.worker)).await?;
            let list = users.list(self.worker, Timestamp(i64::MIN))?;

            // With counting off, the gaps never close, and the role would never rotate again.
            if !self.worker.app.config.usage.enabled && self.now() >= old.since.plus_seconds(READ_IS_USE_S) {
                users.gaps.clear();
            }
            if let Some(cause) = remaining_user(&list).or_else(|| users.gaps.first().cloned()) {
                return Err(Halt::Wait(format!("user {user} may still be in use: {cause}")));
            }

            // A program with a copy need not have a connection at this moment.
            let passing = passes_on::subjects(self.worker)?;
            let has_read = |name: &&String| {
                users.all_reads.iter().any(|it| it.subject == **name && it.version.number == old.credential.version)
            };
            let copier = passing.iter().find(has_read);
            if !is_confirmed && let Some(subject) = copier {
                let mount =
                    self.worker.tables()?.mounts.by_id(self.mount).map(|it| it.path.clone()).unwrap_or_default();
                return Err(Halt::Wait(format!(
                    "{subject} has passed on the password of {user}: restart the programs that have copies, then run \
                     `keyward write {mount}rotate-role/{} complete=true`",
                    self.role.name
                )));
            }
        }

        if database.sessions(user).await? > 0 {
            return Err(Halt::Wait(format!("user {user} is still in use: it has open connections")));
        }

        // This comes last, since it may walk all secrets.
        if let Some(copies) = Registry::of(&self.worker.app).role_copies
            && let Some(cause) = copies(self.worker, self.mount, &self.role.name).await?
        {
            return Err(Halt::Wait(format!("user {user} may still be in use: {cause}")));
        }
        Ok(())
    }
}

/// Logs in with a credential.
pub(super) async fn test_login(
    database: &Database,
    Credential { username, password, .. }: &Credential,
) -> Result<(), Halt> {
    database.login(username, &password.0).await.map_err(|error| {
        let message = format!("cannot log in as {username} with its password: {error}");
        Halt::Database(Error { message, ..error })
    })
}

/// Names a client that may still use the old credential. It takes the first by name, since each new cause is a write.
fn remaining_user(list: &[User]) -> Option<String> {
    // A role's period can be shorter than the time for which a read counts.
    let remaining = list.iter().filter(|user| user.evidence != Evidence::Fetched && user.is_awaited(true));
    let User { subject, evidence, .. } = remaining.min_by_key(|user| (user.evidence, &user.subject))?;
    Some(if *evidence == Evidence::Cached {
        format!("{subject} holds its password")
    } else {
        format!("{subject} has read its password, and not the current one since")
    })
}
