//! Applications: secrets whose paths differ only in the environment. The script fills their table of variables.

use std::collections::{BTreeMap, BTreeSet};

use askama::Template;
use keyward_api::applications::{folders, split, stage};
use keyward_model::OrderBy as _;

use super::environments::siblings;
use super::mounts::Mounts;
use super::{deleted, listing, places, search, split_name};
use crate::call::Failure;
use crate::context::Context;
use crate::pages::secret::place::SecretAddress;
use crate::pages::secret::{Table, request};
use crate::reply::{Outcome, Page, Reply};
use crate::view::{Command, Link};

/// Secrets of one search from which applications are derived. The list says when there are more.
const APPLICATION_SECRETS_MAX: usize = 1000;

#[derive(Template)]
#[template(path = "browse/application.html")]
struct ApplicationPage<'a> {
    table: Table<'a>,
    /// The environments that the link names.
    chosen: Vec<&'a str>,
}

struct Application<'a> {
    /// One of its secrets.
    path: &'a str,
    /// The parts of each path around the environment.
    before: &'a str,
    after: &'a str,
    environments: Vec<&'a str>,
}

#[derive(Template)]
#[template(path = "browse/applications.html")]
struct Applications<'a> {
    applications: Vec<Application<'a>>,
    /// Those whose environments are all deleted.
    deleted: Vec<Application<'a>>,
    is_partial: bool,
    has_mounts: bool,
    /// The suggestions for a new application.
    pattern: String,
    environments: String,
}

impl<'a> Application<'a> {
    fn of(path: &'a str) -> Option<Self> {
        split(path).map(|(before, name, after)| Self { path, before, after, environments: vec![name] })
    }

    /// The applications that these secrets form, by name.
    fn all_of(paths: impl Iterator<Item = &'a String>) -> Vec<Self> {
        let mut applications = BTreeMap::new();
        let mut others = Vec::new();
        for path in paths {
            let Some(found) = Self::of(path) else {
                others.push(path.as_str());
                continue;
            };
            let environments = found.environments.clone();
            applications.entry((found.name(), found.before, found.after)).or_insert(found).add(environments);
        }

        for (before, name, after) in others.into_iter().flat_map(folders) {
            if let Some(application) = applications.values_mut().find(|it| it.before == before && it.after == after) {
                application.add([name]);
            }
        }
        applications.into_values().collect()
    }

    fn add(&mut self, environments: impl IntoIterator<Item = &'a str>) {
        self.environments.extend(environments);
        self.environments.order_by_key(|name| (stage(name).unwrap_or(usize::MAX), *name));
        self.environments.dedup();
    }

    fn name(&self) -> String {
        let path = format!("{}{}", self.before.trim_end_matches(['/', '-', '_', '.']), self.after);
        path.split_once('/').map_or(path.as_str(), |(_, name)| name).to_owned()
    }

    /// The paths of another application in the same layout.
    fn pattern(&self) -> String {
        let (folder, start) = split_name(self.before);
        if !self.after.is_empty() {
            return format!("{}{{env}}/{{name}}", self.before);
        }
        if let Some(separator) = start.chars().last() {
            return format!("{folder}{{name}}{separator}{{env}}");
        }
        format!("{}/{{name}}/{{env}}", folder.split('/').next().unwrap_or_default())
    }

    fn link(&self) -> Link {
        let link = Link::to("application").with("path", self.path);
        self.environments.iter().fold(link, |link, name| link.with("env", name))
    }
}

/// The secrets that the person's policies name, which no search may find, without those known to be deleted.
async fn named_secrets(context: &Context, mounts: &Mounts) -> Vec<String> {
    let mut named: Vec<(String, Option<listing::Details>)> = Vec::new();
    for place in places::below(context, mounts, "").await {
        if !place.path.ends_with(['/', '*']) && Application::of(&place.path).is_some() {
            named.push((place.path, None));
        }
    }

    let mut wanted = Vec::new();
    for (path, details) in &mut named {
        if let Some(mount) = mounts.find(path).filter(|mount| mount.has_local_metadata()) {
            wanted.push((mount.route("metadata", mount.relative(path)), details));
        }
    }
    listing::fill_details(context, wanted).await;

    named.retain(|(_, details)| details.as_ref().is_none_or(|details| details.deleted.is_none()));
    named.into_iter().map(|(path, _)| path).collect()
}

pub(super) async fn list(context: &Context) -> Outcome {
    let mounts = Mounts::read(context).await?;
    let mut paths = named_secrets(context, &mounts).await;

    let ask = async |mount| search::ask(context, mount, "", "", APPLICATION_SECRETS_MAX).await.ok();
    let mut pages = vec![ask(None).await];
    let is_partial = !pages[0].as_ref().is_some_and(|page| page.next.is_none() && page.unavailable.is_empty());
    // A large mount must not crowd out the others.
    if pages[0].as_ref().is_some_and(|page| page.next.is_some()) && mounts.0.len() > 1 {
        for mount in mounts.0.iter().filter(|mount| mount.uri().is_some()) {
            pages.push(ask(Some(mount)).await);
        }
    }
    paths.extend(pages.into_iter().flatten().flat_map(|page| page.secrets).map(|secret| secret.path));

    // A move deletes its source. If this search fails, the list is only longer.
    let (gone, _) = deleted::search(context, None, APPLICATION_SECRETS_MAX).await.unwrap_or_default();
    let gone = BTreeSet::from_iter(gone);
    paths.retain(|path| !gone.contains(path));

    let applications = Application::all_of(paths.iter());
    let mut deleted = Application::all_of(gone.iter());
    deleted.retain(|one| applications.iter().all(|other| (other.before, other.after) != (one.before, one.after)));

    let (pattern, environments) = match applications.iter().max_by_key(|one| one.environments.len()) {
        Some(model) => (model.pattern(), model.environments.join(", ")),
        None => (format!("{}{{env}}/{{name}}", mounts.first_path().unwrap_or("secret/")), "dev, staging, prod".into()),
    };
    Reply::fragment(&Applications {
        applications,
        deleted,
        is_partial,
        has_mounts: !mounts.0.is_empty(),
        pattern,
        environments,
    })
}

/// Opens the empty table of a new application. Its secrets are created with their first variables.
pub(super) async fn create(context: &Context) -> Outcome {
    let name = context.typed("name");
    let pattern = context.typed("pattern");
    if !pattern.contains("{env}") || !pattern.contains("{name}") {
        return Err(Failure::invalid("The paths need {env} and {name}, as in secret/{env}/{name}."));
    }

    let (before, after) = pattern.split_once("{env}").unwrap_or_default();
    let before = before.replace("{name}", name);
    let after = after.replace("{name}", name);

    let mut environments: Vec<_> = context.typed("environments").split([',', ' ']).collect();
    environments.retain(|environment| !environment.is_empty());
    let paths: Vec<_> = environments.iter().map(|environment| format!("{before}{environment}{after}")).collect();
    let recognised =
        paths.iter().filter_map(|path| Application::of(path)).find(|one| one.before == before && one.after == after);
    let Some(mut application) = recognised else {
        return Err(Failure::invalid("These paths would not be recognised as an application.").with_hint(
            "Give one environment a usual name, such as dev, staging or prod, and the application another.",
        ));
    };

    SecretAddress::find(context, application.path).await?;
    application.add(environments);
    Ok(Reply::done(application.link(), "Add a variable to create the application."))
}

pub(super) async fn page(context: &Context) -> Outcome {
    let path = context.param("path");
    SecretAddress::find(context, path).await?;
    let (folder, name) = split_name(path);
    let alone = Application { path, before: folder, after: "", environments: vec![name] };

    let mut names = Vec::new();
    if let Some(application) = Application::of(path) {
        let (parent, _) = split_name(application.before);
        let mounts = Mounts::read(context).await?;
        let found = crate::pages::secret::optional(siblings(context, &mounts, parent).await)?;
        for sibling in found.map(|found| found.names).unwrap_or_default() {
            let counterpart = format!("{parent}{sibling}{}", application.after.trim_start_matches('/'));
            let other = Application::of(&counterpart)
                .filter(|it| it.before == application.before && it.after == application.after);
            names.extend(other.into_iter().flat_map(|it| it.environments).map(str::to_owned));
        }
    }

    let title = Application::of(path).map_or_else(|| name.to_owned(), |application| application.name());
    let mut application = Application::of(path).unwrap_or(alone);
    application.add(names.iter().map(String::as_str));
    application.add(context.params("env").into_iter().map(str::trim).filter(|name| !name.is_empty()));
    let Application { path, before, after, environments } = application;
    let paths: Vec<_> = environments.iter().map(|name| format!("{before}{name}{after}")).collect();
    if let Some(card) = request::instead_of(context, &paths).await? {
        return Ok(card);
    }

    let table = Table { path, before, after, environments, single: None };
    let page = Page::new(title, &ApplicationPage { table, chosen: context.params("env") })?
        .within("secrets")
        .below("Applications", Link::to("secrets"));
    Ok(page.command(Command::new("set").flag("secret", path).arg("NAME=-")).reply())
}
