//! The checks that an application can work as the idle user before that user becomes current.

use keyward_model::event::EventKind;
use keyward_sql::{Database, Error, ErrorKind, MemberUpdate};

use super::locked::{Halt, Locked};
use super::passwords::test_login;
use super::state::{Credential, StaticRole};

impl Locked<'_> {
    /// Brings the users of `member_of` up to date with that role.
    pub(super) async fn update_members(&mut self, database: &Database) -> Result<MemberUpdate, Halt> {
        let Some(group) = &self.role.settings.member_of else { return Ok(MemberUpdate::default()) };
        let update = database.update_members(&self.role.created_users, group, &self.role.copied).await?;
        if update.copied != self.role.copied {
            let record = |role: &mut StaticRole, _| {
                role.copied.clone_from(&update.copied);
                Ok(())
            };
            self.update(EventKind::SysConfig, record).await?;
        }
        Ok(update)
    }

    /// Updates the users before a rotation. Without `force`, it fails if the idle user could not use the other's objects.
    pub(super) async fn prepare_members(&mut self, database: &Database, force: bool) -> Result<(), Halt> {
        let warning = match self.update_members(database).await {
            Ok(MemberUpdate { warning: Some(message), breaks_objects: true, .. })
                if self.role.alternates() && !force =>
            {
                return Err(Error { kind: ErrorKind::Rejected, message }.into());
            }
            Ok(update) => update.warning,
            Err(halt) if force || halt.is_rejection() => Some(halt.to_string()),
            Err(halt) => return Err(halt),
        };
        if let Some(warning) = warning {
            tracing::warn!(role = ?self.role.id, "{warning}");
        }
        Ok(())
    }

    /// Tests a new credential on the writable host and, without `force`, on the standbys.
    pub(super) async fn test_next(&self, database: &Database, next: &Credential, force: bool) -> Result<(), Halt> {
        match test_login(database, next).await {
            // The users may be limited to the application's addresses. If only the new one is barred, a rule lacks it.
            Err(Halt::Database(error)) if error.kind == ErrorKind::LoginBarred => match &self.role.current {
                Some(current) if !force && test_login(database, current).await.is_ok() => Err(error.into()),
                _ => {
                    tracing::info!(role = ?self.role.id, %error, "a new password cannot be tested from this server");
                    Ok(())
                }
            },
            Ok(()) if !force => database.await_standbys(&next.username, &next.password.0).await.map_err(|error| {
                Halt::Wait(format!("a standby does not accept the new password of {} yet: {error}", next.username))
            }),
            result => result,
        }
    }
}
