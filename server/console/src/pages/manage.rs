//! Lists, pages and forms that are built from declarations. An engine needs one [`Kind`] for each of its objects.

mod aws;
mod database;
mod egress;
pub(super) mod field;
pub(super) mod form;
mod identity_tokens;
mod ldap;
mod logins;
pub(super) mod members;
mod objects;
pub(super) mod people;
mod pki;
pub(super) mod receipt;
mod ssh;
mod sso;
mod tenants;
mod transit;

use keyward_model::secret_uri;
use serde_json::Value;

use self::form::{Form, Scope};
use crate::call::Failure;
use crate::context::Context;
use crate::reply::Page;
use crate::routes::{Route, no_such_page};
use crate::view::Link;

pub(super) const ROUTES: &[Route] = &[
    Route::get("engines", &objects::engines),
    Route::get("egress", &egress::list),
    Route::get("tenants", &objects::list).of_cluster(),
    Route::get("objects", &objects::list),
    Route::get("object", &objects::show),
    Route::get("form", &form::show),
    Route::post("form", &form::submit),
];

const KINDS: &[&[Kind]] = &[
    logins::KINDS,
    ldap::KINDS,
    identity_tokens::KINDS,
    people::KINDS,
    members::KINDS,
    sso::KINDS,
    objects::KINDS,
    aws::KINDS,
    database::KINDS,
    pki::KINDS,
    transit::KINDS,
    ssh::KINDS,
    egress::KINDS,
    tenants::KINDS,
    super::secret::KINDS,
];

/// The parameters `kind` and `do` of every form of `/ui/form`.
pub fn forms() -> Vec<(&'static str, &'static str)> {
    kinds().flat_map(|kind| kind.forms.iter().map(move |form| (kind.id, form.id))).collect()
}

fn kinds() -> impl Iterator<Item = &'static Kind> {
    KINDS.iter().copied().flatten()
}

/// A type of object of the API, such as a transit key.
pub(super) struct Kind {
    pub(super) id: &'static str,
    /// The heading of its list.
    pub(super) title: &'static str,
    /// The types of the mounts that have it; empty if it is in no mount.
    pub(super) engines: &'static [&'static str],
    /// The API path of its list, with `{mount}`; empty if its forms have handlers that know the paths.
    pub(super) folder: &'static str,
    /// The API path above each object, if that is not `folder`.
    pub(super) object_folder: Option<&'static str>,
    /// Adds the members that are derived from the API's, before an object is shown.
    pub(super) describe: fn(&mut Value),
    pub(super) allows_slashes: bool,
    /// For a person or machine: the text before its name by which the directory finds the name to show.
    pub(super) directory_prefix: Option<&'static str>,
    /// The heading and the JSON pointer of each column after the name.
    pub(super) columns: &'static [(&'static str, &'static str)],
    /// The page of the navigation to which it belongs.
    pub(super) tab: &'static str,
    pub(super) list: fn(&Target) -> Link,
    pub(super) page: fn(&Target) -> Link,
    /// The most used one first.
    pub(super) forms: &'static [Form],
}

impl Kind {
    pub(super) const DEFAULT: Self = Self {
        id: "",
        title: "",
        engines: &[],
        folder: "",
        object_folder: None,
        describe: |_| {},
        allows_slashes: false,
        directory_prefix: None,
        columns: &[],
        tab: "engines",
        list: |target| target.named("").link("objects"),
        page: |target| target.link("object"),
        forms: &[],
    };

    /// Whether it belongs to a login method, whose type may also be that of an engine.
    fn is_of_login(&self) -> bool {
        self.folder.starts_with("auth/")
    }
}

/// One object, or with an empty name the list of its kind.
pub(super) struct Target {
    kind: &'static Kind,
    mount: String,
    pub(super) name: String,
}

impl Target {
    pub(super) fn new(kind: &str, mount: &str, name: &str) -> Result<Self, Failure> {
        let kind = kinds().find(|known| known.id == kind).ok_or_else(no_such_page)?;
        Ok(Self { kind, mount: mount.to_owned(), name: name.to_owned() })
    }

    /// The lists of a mount of the type `engine`.
    pub(super) fn in_mount(engine: &str, is_login: bool, mount: &str) -> Vec<Self> {
        let found = kinds().filter(|kind| kind.engines.contains(&engine) && kind.is_of_login() == is_login);
        found.map(|kind| Self { kind, mount: mount.to_owned(), name: String::new() }).collect()
    }

    /// Reads the parameter `mount`. The checks keep a link from pointing a page at another route, such as a value's.
    async fn read(context: &Context, kind: &str, name: &str) -> Result<Self, Failure> {
        let target = Self::new(kind, context.param("mount"), name)?;
        if name.contains('/') && !target.kind.allows_slashes {
            return Err(Failure::invalid("This name cannot have a slash."));
        }

        if !target.kind.engines.is_empty() {
            let table = if target.kind.folder.starts_with("auth/") { "auth" } else { "secret" };
            let mounts = context.visible_mounts(table).await?;
            if !target.kind.engines.iter().any(|engine| mounts[format!("{}/", target.mount)]["type"] == *engine) {
                return Err(Failure::absent("There is no such mount in which you have a right."));
            }
        }

        Ok(target)
    }

    pub(super) fn named(&self, name: &str) -> Self {
        Self { kind: self.kind, mount: self.mount.clone(), name: name.to_owned() }
    }

    /// Fills `{object}`, `{mount}` and `{name}` into an API path. The wildcard of a declared route is the name.
    fn path(&self, template: &str) -> String {
        let fill = |segment: &str| match segment {
            "{object}" => format!("{}/{}", self.object_folder(), self.name),
            "{mount}" => self.mount.clone(),
            "{name}" | "*" | "**" => self.name.clone(),
            other => other.to_owned(),
        };
        template.split('/').map(fill).collect::<Vec<_>>().join("/")
    }

    fn object_folder(&self) -> String {
        self.path(self.kind.object_folder.unwrap_or(self.kind.folder))
    }

    fn link(&self, page: &str) -> Link {
        Link::to(page).with("kind", self.kind.id).with("mount", &self.mount).with("name", &self.name)
    }

    /// The page of the object or of the list.
    pub(super) fn home(&self) -> Link {
        if self.name.is_empty() { (self.kind.list)(self) } else { (self.kind.page)(self) }
    }

    fn list_title(&self) -> String {
        if self.mount.is_empty() {
            self.kind.title.to_owned()
        } else {
            format!("{} of {}", self.kind.title, self.mount)
        }
    }

    /// Adds the buttons of the forms that the person's policies permit.
    pub(super) async fn offer(&self, context: &Context, page: Page) -> Page {
        self.buttons(context).await.into_iter().fold(page, |page, (label, link)| page.action(label, link))
    }

    pub(super) async fn buttons(&self, context: &Context) -> Vec<(&'static str, Link)> {
        let example = self.named(if self.name.is_empty() { "new" } else { &self.name });
        let mut forms = Vec::new();
        for form in self.kind.forms.iter().rev() {
            if form.has_button && (form.scope == Scope::Object) != self.name.is_empty() {
                forms.push((form, example.path(form.path)));
            }
        }

        if forms.is_empty() {
            return Vec::new();
        }

        let mut wanted = Vec::new();
        for (form, path) in &forms {
            wanted.extend(form.capabilities().map(|capability| (capability, path.as_str())));
        }

        let held = context.permits_each(&wanted).await;
        let mut buttons = Vec::new();

        // Each form has asked for two capabilities, of which one is enough.
        for ((form, _), held) in forms.iter().zip(held.chunks(2)) {
            if held.contains(&true) {
                buttons.push((form.label, self.link("form").with("do", form.id)));
            }
        }

        buttons
    }
}

/// Whether the person has a right in a mount that has declared objects.
pub(crate) async fn has_engine(context: &Context) -> bool {
    let Ok(Value::Object(mounts)) = context.visible_mounts("secret").await else { return false };
    mounts
        .values()
        .filter_map(|mount| mount["type"].as_str())
        .any(|engine| !Target::in_mount(engine, false, "").is_empty())
}

/// Describes the features that a mount lacks if no URI can name it.
pub(super) fn mount_warning(path: &str) -> Option<String> {
    secret_uri::check_mount(path).is_err().then(|| {
        format!(
            "Grants, rules and “Who can” cannot name the secrets of {path}/. They need a mount whose name has only \
             a-z, 0-9, - and _. To rename it, use `keyward secrets move`."
        )
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn forms_have_distinct_ids_and_a_path_or_a_handler() {
        assert_eq!(forms().into_iter().collect::<BTreeSet<_>>().len(), forms().len());
        for kind in kinds().filter(|kind| kind.folder.is_empty()) {
            assert!(kind.forms.iter().all(|form| form.handler.is_some()), "{}", kind.id);
        }
    }

    #[test]
    fn a_name_is_not_read_as_a_placeholder() {
        let target = Target::new("transit-key", "{name}", "{mount}").ok().unwrap();
        assert_eq!(target.path("{object}/rotate"), "{name}/keys/{mount}/rotate");
    }
}
