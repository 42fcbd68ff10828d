//! The page of one secret.

use std::collections::BTreeMap;

use askama::Template;
use keyward_api::routes::audit::SEARCH_AUDIT;
use keyward_api::routes::execute::GET_EGRESS_RULES_AT_PATH;
use keyward_api::routes::secrets::{GET_SECRET, LIST_ALIASES, LIST_VERSIONS};
use keyward_api::secrets::{SecretMetadata, VersionMetadata};
use serde_json::Value;

use super::place::{SecretAddress, optional, version_param};
use super::timeline::{self, Entry, State};
use super::variables::Table;
use super::{request, verbs};
use crate::call::{Call, Failure};
use crate::context::Context;
use crate::pages::access::listing::text;
use crate::pages::team::ALLOW;
use crate::reply::{Outcome, Page, Reply};
use crate::view::{Command, Link, Time};

/// Versions on one page of the timeline.
const VERSIONS_PER_PAGE: usize = 20;
const CLASSIFICATIONS: [&str; 5] = ["public", "internal", "confidential", "restricted", "critical"];
/// Labels that repeat an attribute, which is shown in its own place.
const ATTRIBUTE_LABELS: [&str; 3] = ["description", "owner_team", "classification"];

/// The actions that the person's policies permit.
struct Rights {
    read_metadata: bool,
    read: bool,
    /// Whether nothing shows that the person could read the value.
    lacks_access: bool,
    /// Whether the person sees the variables without their values.
    only_names: bool,
    write: bool,
    /// Whether the person can write an older value as a new version.
    rewrite: bool,
    rotate: bool,
    set_owner: bool,
    describe: bool,
    move_aliases: bool,
    delete_any: bool,
    delete_current: bool,
    undelete: bool,
    remove: bool,
}

impl Rights {
    async fn ask(context: &Context, place: &SecretAddress) -> Self {
        let wanted = [
            ("read", "metadata"),
            ("read", "data"),
            ("read", "subkeys"),
            ("update", "data"),
            ("patch", "data"),
            ("update", "metadata"),
            ("update", "aliases"),
            ("update", "delete"),
            ("delete", "data"),
            ("update", "undelete"),
            ("delete", "metadata"),
        ];

        let [
            read_metadata,
            read,
            subkeys,
            update,
            patch,
            describe,
            move_aliases,
            delete_any,
            delete_current,
            undelete,
            remove,
        ] = place.permits(context, wanted).await;
        let write = update || patch;
        let rewrite = read && update;

        // Each question is recorded, so it is asked only where the capabilities leave a doubt.
        let uri = place.uri();
        let uri = uri.as_deref();

        // The list of variables is also the way to edit them.
        let lacks_access = !(read || subkeys || (read_metadata && context.may_try("read", uri).await));

        // Without the metadata the API explains nothing, so a rule may still permit the read.
        let read = !lacks_access || !read_metadata;
        let only_names = !read && verbs::names(context, &place.path).await.is_ok_and(|result| result.is_done());
        let rotate = if update == move_aliases { update } else { context.may_try("rotate", uri).await };
        let set_owner = describe && (remove || context.may_try("owner_update", uri).await);

        Self {
            read_metadata,
            read,
            lacks_access,
            only_names,
            write,
            rewrite,
            rotate,
            set_owner,
            describe,
            move_aliases,
            delete_any,
            delete_current,
            undelete,
            remove,
        }
    }
}

/// The attributes of a secret.
struct Details {
    description: String,
    owner: String,
    classification: Option<&'static str>,
    is_egress_only: bool,
    /// Whether the native API can change the owner and the description.
    is_editable: bool,
    labels: Vec<(String, String)>,
    changed: Time,
    changed_by: String,
}

impl Details {
    fn new(metadata: &Value, native: Option<&SecretMetadata>) -> Self {
        let custom = &metadata["custom_metadata"];
        let labels = custom.as_object().into_iter().flatten();
        let labels = labels.filter(|(name, _)| native.is_none() || !ATTRIBUTE_LABELS.contains(&name.as_str()));
        let labels = labels.filter(|(name, _)| *name != "description");

        Self {
            description: text(&custom["description"]),
            owner: native.and_then(|native| native.owner_team.clone()).unwrap_or_default(),
            classification: native.and_then(|native| CLASSIFICATIONS.get(usize::from(native.classification)).copied()),
            is_egress_only: native.is_some_and(|native| native.egress_only),
            is_editable: native.is_some(),
            labels: labels.map(|(name, value)| (name.clone(), text(value))).collect(),
            changed: Time::relative(&text(&metadata["updated_time"])),
            changed_by: text(&metadata["last_updated_by"]["actor"]),
        }
    }
}

#[derive(Template)]
#[template(path = "secret/overview.html")]
struct Overview<'a> {
    place: &'a SecretAddress,
    may: &'a Rights,
    may_audit: bool,
    sees_rules: bool,
    /// Whether the person sees an egress rule for this secret, or may add the first one.
    has_egress: bool,
    may_add_egress: bool,
    /// `None` without metadata.
    details: Option<Details>,
    /// The error of the metadata request, unless it was a denial.
    failure: Option<Failure>,
    table: Table<'a>,
    entries: Vec<Entry>,
    older: Option<Link>,
    current: Option<u64>,
    /// The version that the person chose instead of the current one.
    chosen: Option<u64>,
    /// The state of the version on show, if it has no value.
    unreadable: Option<State>,
}

impl Overview<'_> {
    fn has_value(&self) -> bool {
        self.may.read && self.unreadable.is_none() && !self.is_egress_only()
    }

    fn offers_request(&self) -> bool {
        self.may.lacks_access && self.place.uri().is_some() && self.chosen.is_none() && !self.is_egress_only()
    }

    /// False if each panel below the variables would only name a missing right.
    fn has_panels(&self) -> bool {
        let may = self.may;
        let has_action = may.rotate || may.delete_current || self.may_audit || self.sees_rules || self.has_egress;
        !may.lacks_access || may.read_metadata || has_action
    }

    fn is_egress_only(&self) -> bool {
        self.details.as_ref().is_some_and(|details| details.is_egress_only)
    }

    /// The name for making `entry` current.
    fn verb(&self, entry: &Entry) -> &'static str {
        if entry.state == State::Staged || Some(entry.number) > self.current { "Promote" } else { "Roll back" }
    }

    /// A rollback writes a new version, unless the person can only move the alias.
    fn moves_alias(&self, entry: &Entry) -> bool {
        let rewrites = self.verb(entry) == "Roll back" && self.may.rewrite && !self.is_egress_only();
        self.place.is_own() && self.may.move_aliases && !rewrites
    }
}

#[derive(Template)]
#[template(path = "secret/absent.html")]
struct Absent<'a> {
    place: &'a SecretAddress,
}

pub(super) async fn page(context: &Context) -> Outcome {
    let path = context.param("path");
    if path.ends_with('/') || !path.contains('/') {
        return Reply::redirect(Link::folder(path));
    }

    let place = SecretAddress::of(context).await?;
    if let Some(card) = request::instead_of(context, std::slice::from_ref(&place.path)).await? {
        return Ok(card);
    }

    let may = Rights::ask(context, &place).await;
    let mut metadata = None;
    let mut failure = None;
    if place.is_versioned && may.read_metadata {
        match context.send(Call::get(&place.api("metadata"))).await {
            Ok(mut body) => metadata = Some(body["data"].take()),
            Err(error) if error.is_absent() => {
                let page = Page::new(place.path.as_str(), &Absent { place: &place })?;
                return Ok(place
                    .trail(page)
                    .command(Command::new("set").flag("secret", &place.path).arg("NAME=-"))
                    .reply());
            }
            Err(error) => failure = Some(error).filter(|error| !error.is_denied()),
        }
    }

    let has_native = metadata.is_some() && place.is_own();
    let native = if has_native { Native::read(context, &place).await? } else { Native::default() };

    let all =
        metadata.as_ref().map(|metadata| timeline::entries(metadata, &native.aliases, &native.versions, context.now()));
    let mut entries = all.transpose()?.unwrap_or_default();
    let current = metadata.as_ref().and_then(|metadata| metadata["current_version"].as_u64()).filter(|n| *n > 0);
    let chosen = version_param(context, "version")?.filter(|chosen| place.is_versioned && Some(*chosen) != current);
    let shown = entries.iter().find(|entry| Some(entry.number) == chosen.or(current));
    let unreadable = shown.map(|entry| entry.state).filter(|state| !state.is_readable());

    let before = version_param(context, "before")?;
    entries.retain(|entry| before.is_none_or(|before| entry.number < before));
    let has_older = entries.len() > VERSIONS_PER_PAGE;
    entries.truncate(VERSIONS_PER_PAGE);
    let older = match entries.last() {
        Some(last) if has_older => Some(context.link_with("before", &last.number.to_string())),
        _ => None,
    };

    let details = metadata.as_ref().map(|metadata| Details::new(metadata, native.secret.as_ref()));
    let read_egress = GET_EGRESS_RULES_AT_PATH.at([&place.path], &());
    let egress = read_egress.request.path();
    let wanted = [
        ("update", ALLOW),
        ("update", SEARCH_AUDIT.declaration.path),
        ("read", "sys/authz/policies"),
        ("read", egress.as_str()),
        ("update", egress.as_str()),
    ];
    let [may_give, may_audit, sees_rules, sees_egress, may_add_egress] = context.permits(wanted).await;
    let has_egress =
        sees_egress && context.call(read_egress).await.ok().is_none_or(|rules| rules.own.or(rules.inherited).is_some());

    let view = Overview {
        place: &place,
        may: &may,
        may_audit,
        sees_rules,
        has_egress,
        may_add_egress: may_add_egress && !has_egress,
        details,
        failure,
        table: Table::of_secret(&place.path, chosen, may.rotate),
        entries,
        older,
        current,
        chosen,
        unreadable,
    };

    let version = chosen.map(|version| version.to_string()).unwrap_or_default();
    let mut page = place.trail(Page::new(place.path.as_str(), &view)?);
    page = page.command(Command::new("kv get").flag("version", version).arg(&place.path));
    if metadata.is_some() {
        page = page.command(Command::new("kv metadata get").arg(&place.path));
    }

    let has_value = view.has_value() && chosen.is_none();
    Ok(page
        .action_if(has_value, "Share once", place.form("secret", "share"))
        .action_if(has_value, "All environments", place.link("application"))
        .action_if(may_give, "Give access", place.link("access"))
        .action_if(may.write, "Set variables", place.link("secret-edit"))
        .reply())
}

/// The parts of the metadata that Vault's path lacks. Each is empty if the person cannot get it.
#[derive(Default)]
struct Native {
    aliases: BTreeMap<String, u64>,
    secret: Option<SecretMetadata>,
    versions: Vec<VersionMetadata>,
}

impl Native {
    async fn read(context: &Context, place: &SecretAddress) -> Result<Self, Failure> {
        let by_path = place.aliases(context).await?;
        let Some(id) = place.id(context, by_path.as_ref()).await? else {
            return Ok(Self { aliases: by_path.unwrap_or_default().aliases, ..Self::default() });
        };

        let aliases = if let Some(found) = by_path {
            found.aliases
        } else {
            let by_id = optional(context.call(LIST_ALIASES.at([&id], &())).await)?.unwrap_or_default();
            by_id.aliases.into_iter().map(|(name, target)| (name, target.version)).collect()
        };
        let secret = optional(context.call(GET_SECRET.at([&id], &())).await)?;
        let versions = optional(context.call(LIST_VERSIONS.at([&id], &())).await)?.unwrap_or_default().versions;
        Ok(Self { aliases, secret, versions })
    }
}
