//! Finds a user and their groups in the directory. Logins, renewals and trials all run this.

use std::collections::BTreeSet;

use keyward_api::error::Code;
use keyward_api::login_test::Step;
use keyward_connectors::ldap::{Entry, Password, SUCCESS};
use keyward_core::error::Message;
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::login::lockout;
use keyward_core::tables::mounts::Mount;

use super::accounts::{self, Record};
use super::config::Config;
use super::directory::{self, Connection, DIRECTORY_GROUPS_MAX, Fault, NO_SUCH_OBJECT, REFERRAL, describe, summary};
use super::syntax::{self, NAME_MARK, NameClause, escape_dn, escape_filter, without_extra_spaces};

/// The error for an unknown name as for a wrong password.
pub(super) const INVALID_CREDENTIALS: Refusal =
    Refusal::LoginFailed(Message::constant(Code::WRONG_PASSWORD, "invalid credentials"));
/// The longest name of a user.
const USERNAME_BYTES_MAX: usize = 256;
/// The most further login names of an entry. Each takes a search.
const OTHER_NAMES_MAX: usize = 64;

pub(super) const ANY_ENTRY: &str = "(objectClass=*)";
pub(super) const NO_ATTRIBUTES: &[&str] = &["1.1"];
const ID_ATTRIBUTES: [&str; 3] = ["entryUUID", "objectGUID", "nsUniqueId"];
/// The most searches that await their response together. All fit into the buffer of a socket.
const CONCURRENT_SEARCHES_MAX: usize = 50;

/// A question about one user.
pub(super) struct Lookup<'a> {
    pub(super) context: &'a Context<'a>,
    pub(super) mount: &'a Mount,
    pub(super) config: &'a Config,
    /// The servers that may be asked.
    pub(super) urls: &'a str,
    /// The name as the caller gave it.
    pub(super) name: &'a str,
    /// Without it, the searches run as `binddn` or anonymously.
    pub(super) password: Option<Password<'a>>,
    /// Whether the lockout applies, because the password is from this request.
    pub(super) counts_failures: bool,
}

impl<'a> Lookup<'a> {
    /// A question to any server of the mount, with the password of this request.
    pub(super) fn new(
        context: &'a Context<'a>,
        mount: &'a Mount,
        config: &'a Config,
        name: &'a str,
        password: Option<Password<'a>>,
    ) -> Self {
        let counts_failures = password.is_some();
        Self { context, mount, config, urls: &config.public.url, name, password, counts_failures }
    }

    pub(super) async fn run(&self, steps: &mut Vec<Step>) -> Result<Record, Fault> {
        let name = without_extra_spaces(self.name);
        let public = &self.config.public;
        if name.is_empty() || name.len() > USERNAME_BYTES_MAX || name.contains(char::is_control) {
            return Err(Fault::User("the name is empty or too long, or has control characters".into()));
        }

        // Before any connection, so that guesses at a locked name do not reach the directory.
        self.check_lock(&name)?;
        if !self.config.searches_first() && public.userdn.is_empty() {
            return Err(Fault::Setup("userdn is not set".into()));
        }

        let work = async |connection: &mut Connection<'_>| self.ask(connection, &name).await;
        directory::run(&self.context.worker.app, (self.config, self.urls), steps, work).await
    }

    async fn ask(&self, connection: &mut Connection<'_>, typed: &str) -> Result<Record, Fault> {
        let public = &self.config.public;

        // The attempt is counted before its failure is returned.
        let mut locked_as = typed.to_owned();
        let user = self.authenticate(connection, typed, &mut locked_as).await;
        self.count(&locked_as, user.as_ref().err()).await?;
        let mut user = user?;

        // The user's bind has replaced that of `binddn`, so the search for groups needs its own.
        if public.anonymous_group_search {
            let code = connection.bind(None).await?;
            if code != SUCCESS {
                return Err(Fault::Setup(format!("the anonymous bind failed: {}", describe(code))));
            }
        } else if self.password.is_some() {
            connection.bind_service().await?;
        }

        let entries = if public.use_token_groups {
            token_groups(connection, &user).await?
        } else {
            groups(connection, &user).await?
        };

        for entry in &entries {
            // The full list of a large attribute would need further requests.
            if entry.attributes.iter().any(|(name, _)| name.contains(";range=")) {
                return Err(too_many_groups());
            }

            let values = entry.texts(public.group_attribute());
            for value in if values.is_empty() { vec![entry.dn.as_str()] } else { values } {
                let name = syntax::common_name(value, public.use_pre111_group_cn_behavior);
                user.groups.insert(name.unwrap_or_else(|| value.to_owned()));
            }
        }

        // The list is never cut, because a group may also deny.
        if user.groups.len() > DIRECTORY_GROUPS_MAX {
            return Err(too_many_groups());
        }
        Ok(user)
    }

    /// Finds the entry and checks the password. Sets `locked_as` to the alias if that is known before the bind.
    async fn authenticate(
        &self,
        connection: &mut Connection<'_>,
        typed: &str,
        locked_as: &mut String,
    ) -> Result<Record, Fault> {
        let config = self.config;
        let public = &self.config.public;
        let dn = format!("{}={},{}", public.user_attribute(), escape_dn(typed), public.userdn);
        let is_dn_known = !config.searches_first() && public.upndomain.is_empty();

        if config.searches_first() {
            connection.bind_service().await?;
        } else if is_dn_known {
            self.bind(connection, &dn).await?;
        } else {
            self.bind(connection, &format!("{}@{}", escape_dn(typed), public.upndomain)).await?;
        }

        let clauses = NameClause::all(&config.user_filter(NAME_MARK).map_err(Fault::Setup)?);
        if clauses.is_empty() {
            return Err(Fault::Setup("userfilter does not use {{.Username}}".into()));
        }

        let mut attributes = BTreeSet::from([public.user_attribute()]);
        attributes.extend(clauses.iter().map(|clause| clause.attribute.as_str()));
        attributes.extend(ID_ATTRIBUTES);

        let filter = config.user_filter(&escape_filter(typed)).map_err(Fault::Setup)?;
        let filter = if is_dn_known { ANY_ENTRY } else { filter.as_str() };
        let base = if is_dn_known { &dn } else { &public.userdn };
        let found = connection.search(base, !is_dn_known, filter, &Vec::from_iter(attributes)).await?;

        // The typed name stays out of causes: it may be a password in the wrong field.
        let [entry] = found.entries.as_slice() else {
            let cause = format!("the search for the user in \"{}\" gave: {}", public.userdn, summary(&found));
            return Err(if found.code == NO_SUCH_OBJECT && !is_dn_known {
                Fault::Setup(cause)
            } else if found.entries.is_empty() && config.searches_first() {
                Fault::Missing(cause)
            } else {
                Fault::User(cause)
            });
        };
        let mut user = self.identify(entry, &clauses, typed)?;

        // Before the bind, since the user may see fewer entries than the first search did.
        if !is_dn_known {
            user.names = Box::pin(self.login_names(connection, entry, &clauses, &user)).await?;
        }

        if config.searches_first() {
            // All login names of an entry share one count of failures, or each name would give further guesses.
            locked_as.clone_from(&user.alias);
            self.check_lock(locked_as)?;
            self.bind(connection, &entry.dn).await?;
        }

        Ok(user)
    }

    /// Users may edit attributes such as `mail`, so a further name counts only if it finds no other entry.
    async fn login_names(
        &self,
        connection: &mut Connection<'_>,
        entry: &Entry,
        clauses: &[NameClause],
        user: &Record,
    ) -> Result<BTreeSet<String>, Fault> {
        let mut names = BTreeSet::from([user.name.clone()]);
        let mut others = BTreeSet::new();
        for name in names_in(entry, clauses).into_iter().filter(|name| !name.is_empty()) {
            if name == user.name || name.to_lowercase() == user.alias.to_lowercase() {
                names.insert(name.to_owned());
            } else {
                others.insert(name);
            }
        }

        if others.len() > OTHER_NAMES_MAX {
            return Err(Fault::Setup(format!("\"{}\" has more than {OTHER_NAMES_MAX} further names", entry.dn)));
        }

        for name in others {
            let filter = self.config.user_filter(&escape_filter(name)).map_err(Fault::Setup)?;
            let found = connection.search(&self.config.public.userdn, true, &filter, NO_ATTRIBUTES).await?;
            if matches!(found.entries.as_slice(), [only] if only.dn == entry.dn) {
                names.insert(name.to_owned());
            }
        }

        Ok(names)
    }

    /// Takes the user's name and alias from the entry, so that all spellings are one person.
    fn identify(&self, entry: &Entry, clauses: &[NameClause], typed: &str) -> Result<Record, Fault> {
        // The entry's name is used for the bind, and an empty one would bind anonymously.
        if entry.dn.is_empty() {
            return Err(Fault::User("the directory returned an entry without a name".into()));
        }

        let public = &self.config.public;
        let names = names_in(entry, clauses);
        let name = match names.iter().find(|name| without_extra_spaces(name).to_lowercase() == typed.to_lowercase()) {
            Some(name) => *name,
            // The attribute can be searched but not read. ASCII has no other spellings than case and spaces.
            None if names.is_empty() && typed.is_ascii() => typed,
            None => return Err(Fault::User(format!("the name is spelt differently in \"{}\"", entry.dn))),
        };

        let values = entry.texts(public.user_attribute()).into_iter();
        let aliases: Vec<String> = if public.username_as_alias {
            // Vault 2 prefers `userattr` here, too. Its earlier releases took the name.
            values.take(1).chain([name]).chain(names.iter().copied()).map(|name| self.config.fold(name)).collect()
        } else {
            values.map(str::to_owned).collect()
        };

        let mut user = Record {
            name: name.to_owned(),
            dn: entry.dn.clone(),
            id: ID_ATTRIBUTES.iter().find_map(|name| entry.values(name).first()).map(hex::encode),
            ..Record::default()
        };

        let alias = accounts::alias(self.context.worker, self.mount, &user, &aliases, public.username_as_alias)?;
        user.alias = alias.ok_or_else(|| {
            Fault::User(format!(
                "\"{}\" has no readable {} for its alias; check userattr",
                entry.dn,
                public.user_attribute()
            ))
        })?;
        Ok(user)
    }

    /// Checks the user's password. Only a trial has none: logins and renewals refuse an empty one before they ask.
    async fn bind(&self, connection: &mut Connection<'_>, name: &str) -> Result<(), Fault> {
        let Some(password) = &self.password else { return Ok(()) };
        let code = connection.bind(Some((name, password))).await?;

        // Without a search, `name` holds the typed text, which may be a password in the wrong field.
        let who = if self.config.searches_first() { name } else { "the user" };
        let cause = || format!("the bind as {who} failed: {}", connection.describe_bind(code));
        match code {
            SUCCESS => Ok(()),
            // 8 and 13 demand TLS. Like a referral, they say nothing about the password, and must not count as a guess.
            8 | REFERRAL | 13 => Err(Fault::Setup(cause())),
            _ => Err(Fault::Password(cause())),
        }
    }

    fn check_lock(&self, name: &str) -> Result<(), Refusal> {
        if self.counts_failures { lockout::check(self.context, &name.to_lowercase()) } else { Ok(()) }
    }

    /// Checks the lock once more, so that concurrent guesses learn nothing past the threshold.
    async fn count(&self, name: &str, fault: Option<&Fault>) -> Result<(), Refusal> {
        let outcome = match fault {
            None if self.counts_failures => Ok(()),
            Some(Fault::Missing(_) | Fault::User(_) | Fault::Password(_)) if self.counts_failures => {
                Err(INVALID_CREDENTIALS)
            }
            _ => return Ok(()),
        };

        // The caller returns the fault itself, so only a lock is passed on.
        match lockout::guard(self.context, &name.to_lowercase(), std::future::ready(outcome)).await {
            Err(Refusal::LoginFailed(_)) => Ok(()),
            other => other,
        }
    }
}

fn names_in<'a>(entry: &'a Entry, clauses: &'a [NameClause]) -> Vec<&'a str> {
    let mut names = Vec::new();
    for clause in clauses {
        names.extend(entry.texts(&clause.attribute).into_iter().filter_map(|value| clause.name_in(value)));
    }
    names
}

async fn groups(connection: &mut Connection<'_>, user: &Record) -> Result<Vec<Entry>, Fault> {
    let public = &connection.config.public;
    if public.groupdn.is_empty() {
        return Ok(Vec::new());
    }

    let mut groups = Vec::new();
    let mut seen = BTreeSet::new();
    let mut members = vec![user.dn.clone()];
    while let Some(member) = members.pop() {
        // Groups may list the user under any login name. Every other member is a nested group.
        let is_user = member == user.dn;
        let mut names = vec![&user.name];
        if is_user {
            names.extend(&user.names);
        }

        let mut filters = BTreeSet::<String>::new();
        for name in names {
            let filter = public.group_filter(&member, name).map_err(Fault::Setup)?;
            // Unlike `uid`, `memberUid` is compared with its letter case.
            if is_user && filter.to_ascii_lowercase().contains("memberuid") {
                filters.insert(public.group_filter(&member, &connection.config.fold(name)).map_err(Fault::Setup)?);
            }
            filters.insert(filter);
        }

        let attributes = [public.group_attribute()];
        let mut found = Vec::<Entry>::new();
        for filter in filters {
            found.extend(connection.search(&public.groupdn, true, &filter, &attributes).await?.entries);
        }

        for entry in found {
            // Nested groups can form a cycle.
            if seen.insert(entry.dn.clone()) {
                if public.nested_groups {
                    members.push(entry.dn.clone());
                }
                groups.push(entry);
            }
        }

        if groups.len() > DIRECTORY_GROUPS_MAX {
            return Err(too_many_groups());
        }
    }

    Ok(groups)
}

/// All security groups in Active Directory, nested ones too.
async fn token_groups(connection: &mut Connection<'_>, user: &Record) -> Result<Vec<Entry>, Fault> {
    let found = connection.search(&user.dn, false, ANY_ENTRY, &["tokenGroups"]).await?;
    let sids = found.entries.first().map(|entry| entry.values("tokenGroups")).unwrap_or_default();
    if sids.len() > DIRECTORY_GROUPS_MAX {
        return Err(too_many_groups());
    }

    let mut groups = Vec::new();
    let bases: Vec<_> = sids.iter().filter_map(|bytes| syntax::sid(bytes)).map(|sid| format!("<SID={sid}>")).collect();
    for batch in bases.chunks(CONCURRENT_SEARCHES_MAX) {
        groups.extend(connection.find_all(batch).await?);
    }
    Ok(groups)
}

fn too_many_groups() -> Fault {
    Fault::Setup(format!("the user has more groups than {DIRECTORY_GROUPS_MAX}, or than the directory returns at once"))
}
