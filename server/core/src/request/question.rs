//! What a request asks to do with a secret, in the terms that policies and rules decide on.

use std::borrow::Cow;

use keyward_cedar::{Action, Sender};
use keyward_model::secret_uri::Selector;
use keyward_policy::{Operation, Parameters};
use serde_json::{Value, json};
/// What a caller wants to do with a secret.
#[derive(Clone, Debug)]
pub struct Question<'a> {
    /// What is to be done.
    pub action: Action,
    /// The scheme that the caller names; `None` for the mount's own. Another one than that names nothing.
    pub scheme: Option<Cow<'a, str>>,
    /// The mount's path without a slash at its end.
    pub mount: Cow<'a, str>,
    /// The path below it as the store has it. That of a folder ends with a slash; the mount itself has an empty one.
    pub path: Cow<'a, str>,
    /// One entry of the value; `None` for all.
    pub key: Option<Cow<'a, str>>,
    /// Which version; `None` for the current one.
    pub selector: Option<Selector>,
    /// What for.
    pub purpose: Option<&'a str>,
    /// What the sender proved on this request.
    pub sender: Sender,
    /// The path and the operation of Vault's API that mean the same: ACL policies decide about those.
    pub acl: (Operation, Cow<'a, str>),
}

/// The parameters that say which version is meant, as they are on Vault's paths.
impl Parameters for Question<'_> {
    fn each(&self, visit: &mut dyn FnMut(&str, &Value) -> bool) {
        match &self.selector {
            Some(Selector::Version(number)) => visit("version", &json!(number.to_string())),
            Some(Selector::Alias(name)) => visit("alias", &json!(name)),
            None => true,
        };
    }
}

/// A value that a request reads: what rules look at, and what a grant must be for.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Wanted<'a> {
    /// Its canonical URI, with key and selector.
    pub uri: Cow<'a, str>,
    /// What for, if that is said.
    pub purpose: Option<&'a str>,
    /// One entry, by the name that it has in the value; `None` for all.
    pub key: Option<&'a str>,
    /// The version, where its number is named.
    pub version: Option<u64>,
    /// Else the alias that names it: `current` where nothing does.
    pub alias: Option<&'a str>,
}
