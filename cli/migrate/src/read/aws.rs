//! The settings and roles of AWS auth methods and engines.

use keyward_snapshot::{Definition, Items, Mount};

use super::{Reader, Sink, or_unreadable};
use crate::error::Error;
use crate::item::{ImportItem, State};

impl Reader<'_> {
    /// Reads the settings of an `aws` mount of either kind.
    ///
    /// # Errors
    /// `sink` fails, or one cannot be read: roles without it would accept requests for other servers, or use this
    /// server's own identity.
    pub(in super::super) fn aws_settings(&self, mount: &Mount, sink: Sink<'_>) -> Result<(), Error> {
        if mount.kind != "aws" {
            return Ok(());
        }
        self.snapshot.aws_settings(mount).try_for_each(|setting| sink(self.definition_item("", &setting?, &[])?))
    }

    pub(super) fn aws_login_roles(&self, mount: &Mount, sink: Sink<'_>) -> Result<(), Error> {
        self.roles_except(self.snapshot.definitions(mount), ("auth_type", "ec2"), sink)
    }

    pub(super) fn aws_engine(&self, mount: &Mount, sink: Sink<'_>) -> Result<(), Error> {
        self.roles_except(self.snapshot.aws_roles(mount), ("credential_type", "iam_user"), sink)?;
        for name in self.snapshot.aws_static_roles(mount) {
            let why = "Keyward does not rotate the key of an iam_user; keep a Vault for it";
            sink(or_unreadable(name, |name| {
                Ok(ImportItem::with_state(format!("static-roles/{name}"), State::Skipped(why.into())))
            })?)?;
        }
        Ok(())
    }

    fn roles_except(
        &self,
        roles: Items<'_, Definition>,
        (field, kind): (&str, &str),
        sink: Sink<'_>,
    ) -> Result<(), Error> {
        for role in roles {
            let mut item = or_unreadable(role, |role| self.definition_item("", &role, &[]))?;
            if matches!(&item.state, State::Send { content, .. } if content[field].as_str().is_some_and(|it| it.contains(kind)))
            {
                item.state =
                    State::Skipped(format!("Keyward has no {field} {kind}; give its users a role of another type"));
            }
            sink(item)?;
        }
        Ok(())
    }
}
