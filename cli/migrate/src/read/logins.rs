//! Reads the contents of auth methods, and token roles.

use std::collections::BTreeSet;

use keyward_api::import::content::ROLE_KEY;
use keyward_snapshot::{Definition, Mount};
use serde_json::Value;

use super::{Reader, Sink, or_unreadable};
use crate::error::Error;
use crate::item::{ImportItem, State};

impl Reader<'_> {
    /// Reads a mount's revocation lists, if it has any.
    ///
    /// # Errors
    /// `sink` fails, or a list cannot be read.
    pub(in super::super) fn revocations(&self, mount: &Mount, sink: Sink<'_>) -> Result<(), Error> {
        if mount.kind == "pki" {
            return self.pki_certificates(mount, sink);
        }
        if mount.kind != "cert" {
            return Ok(());
        }

        for list in self.snapshot.crls(mount) {
            let list = list?;
            let mut content = list.serials.join(" ");
            if let Some(url) = &list.url {
                content.push('\n');
                content.push_str(url);
            }

            let unfetched = "logins fail until it is fetched, for which a role must have its issuer's certificate";
            let note = list.url.map(|_| unfetched.to_owned());
            sink(ImportItem::new(format!("crls/{}", list.name), &content).with_note(note))?;
        }

        Ok(())
    }

    pub(super) fn method(&self, mount: &Mount, sink: Sink<'_>) -> Result<(), Error> {
        match mount.kind.as_str() {
            "approle" => return self.approles(mount, sink),
            "ldap" => {
                for user in self.snapshot.ldap_users(mount) {
                    sink(or_unreadable(user, |user| self.definition_item("", &user, &[]))?)?;
                }
            }
            "userpass" => {
                for user in self.snapshot.users(mount) {
                    sink(or_unreadable(user, |user| {
                        self.definition_item("", &user.definition, &[("password_hash", user.bcrypt.expose())])
                    })?)?;
                }
            }
            _ => {}
        }
        self.definitions(mount, "", sink)
    }

    /// Reads the token roles.
    ///
    /// # Errors
    /// `sink` fails.
    pub(in super::super) fn token_roles(&self, sink: Sink<'_>) -> Result<(), Error> {
        self.token_store().map_or(Ok(()), |store| self.definitions(store, "auth/token/", sink))
    }

    fn definitions(&self, mount: &Mount, prefix: &str, sink: Sink<'_>) -> Result<(), Error> {
        let mut found = self.snapshot.definitions(mount);
        found.try_for_each(|definition| {
            sink(or_unreadable(definition, |found| self.definition_item(prefix, &found, &[]))?)
        })
    }

    fn approles(&self, mount: &Mount, sink: Sink<'_>) -> Result<(), Error> {
        for role in self.snapshot.approles(mount) {
            let mut read = None;
            sink(or_unreadable(role, |role| {
                let role = read.insert(role);
                self.definition_item(
                    "",
                    &role.definition,
                    &[("role_id", role.role_id.expose()), (ROLE_KEY, role.hmac_key.expose())],
                )
            })?)?;

            let Some(role) = read else { continue };
            for secret in self.snapshot.secret_ids(mount, &role) {
                sink(or_unreadable(secret, |(accessor, secret)| {
                    let name = format!("secret-id/{}/{accessor}", role.name);
                    let is_expired = secret.expires.is_some_and(|end| end <= self.now);
                    Ok(if is_expired {
                        ImportItem::with_state(name, State::Expired)
                    } else {
                        ImportItem::new(name, &secret)
                    })
                })?)?;
            }
        }
        Ok(())
    }

    /// Builds an item from the parameters of a write, adding `extra` and mapping policy names to the target.
    pub(super) fn definition_item(
        &self,
        prefix: &str,
        definition: &Definition,
        extra: &[(&str, &str)],
    ) -> Result<ImportItem, Error> {
        let unreadable = || Error::Snapshot(format!("{} of the snapshot cannot be read", definition.path));
        let Ok(Value::Object(mut body)) = serde_json::from_slice(definition.body.expose()) else {
            return Err(unreadable());
        };

        for name in ["policies", "token_policies", "allowed_policies", "disallowed_policies"] {
            let Some(list) = body.get_mut(name) else { continue };
            let source_names: Vec<String> = serde_json::from_value(list.take()).map_err(|_| unreadable())?;
            *list = match name {
                "disallowed_policies" => {
                    let both: BTreeSet<_> =
                        source_names.iter().flat_map(|name| [name, self.names.policy(name)]).collect();
                    both.into_iter().collect()
                }
                _ => self.assigned_policies(&source_names).into(),
            };
        }

        // Vault stores OCSP defaults even if OCSP is disabled.
        if body.get("ocsp_enabled") == Some(&Value::Bool(false)) {
            body.retain(|name, _| !name.starts_with("ocsp_"));
        }

        let has = |name: &str| body.get(name).and_then(Value::as_array).is_some_and(|list| !list.is_empty());
        let is_open = has("allowed_policies_glob")
            || (!has("allowed_policies") && (has("disallowed_policies") || has("disallowed_policies_glob")));
        if is_open {
            self.summary.borrow_mut().open_roles.insert(format!("{prefix}{}", definition.path));
        }

        let note = ((has("allowed_policies_glob") || has("disallowed_policies_glob"))
            && self.names.renamed().next().is_some())
        .then(|| "its patterns of policies do not follow -policy: check them".to_owned());
        let asks_responder = body.get("ocsp_enabled") == Some(&Value::Bool(true));
        let note = note.or_else(|| asks_responder.then(|| "the import asks no OCSP responder; try a login".to_owned()));
        body.extend(extra.iter().map(|(name, text)| ((*name).to_owned(), (*text).into())));
        Ok(ImportItem::new(format!("{prefix}{}", definition.path), &body).with_note(note))
    }
}
