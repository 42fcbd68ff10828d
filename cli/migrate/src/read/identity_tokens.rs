//! The issuer, keys and roles of identity tokens.

use serde_json::Value;

use super::{Reader, Sink};
use crate::error::Error;
use crate::item::ImportItem;

const NO_ISSUER: &str = "the issuer was Vault's address and is now Keyward's; to keep it, write identity/oidc/config";

impl Reader<'_> {
    pub(super) fn identity_tokens(&self, sink: Sink<'_>) -> Result<(), Error> {
        let issuer = self.snapshot.token_issuer()?;
        if let Some(issuer) = &issuer {
            sink(ImportItem::new("identity/oidc/config".into(), issuer))?;
        }

        let mut roles = Vec::new();
        for role in self.snapshot.identity_token_roles() {
            let role = role?;
            roles.push((role.path, serde_json::from_slice::<Value>(role.body.expose()).unwrap_or_default()));
        }

        for key in self.snapshot.signing_keys() {
            let (name, key) = key?;
            // Every Vault has this key, and so does Keyward.
            if name != "default" || roles.iter().any(|(_, role)| role["key"] == "default") {
                sink(ImportItem::new(format!("identity/oidc/key/{name}"), &key))?;
            }
        }

        for (path, role) in roles {
            sink(
                ImportItem::new(format!("identity/{path}"), &role)
                    .with_note(issuer.is_none().then(|| NO_ISSUER.into())),
            )?;
        }

        Ok(())
    }
}
