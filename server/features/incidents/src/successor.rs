//! The person who takes over shared items.

use keyward_approvals::Applied;
use keyward_core::error::Refusal;
use keyward_core::identity::subjects::rows as subjects;
use keyward_core::identity::token::LoginOrigin;
use keyward_core::pipeline::author::Author;
use keyward_core::pipeline::context::Context;
use keyward_model::{Id, Timestamp};
use keyward_policy::Operation;

use crate::input;
use crate::principal::{self, Principal};

pub(crate) struct Successor {
    pub(crate) name: String,
    pub(crate) entity: Id,
    /// The new author of schedules and egress rules.
    pub(crate) author: Author,
}

impl Successor {
    /// The one that a request names, if any.
    pub(crate) async fn of(
        context: &Context<'_>,
        name: Option<&str>,
        leaving: &Principal,
    ) -> Result<Option<Self>, Refusal> {
        let Some(name) = input::text(name, "successor")? else { return Ok(None) };
        let worker = context.worker;
        let found = principal::find(context, &name).await?.ok_or_else(unfit)?;
        let entity = found.entity.filter(|id| leaving.entity != Some(*id)).ok_or_else(unfit)?;

        // The schedules and egress rules will act with the successor's rights.
        if context.session()?.token.entity != Some(entity)
            && let Some(path) = &found.login_path
            && !context.rights()?.allows(Operation::Update, path)
        {
            let text = format!("permission denied: this successor needs `update` on `{path}`");
            return Err(Refusal::Forbidden(text.into()));
        }

        if !worker.identity_of(entity)?.enabled || worker.blocks(&[entity], Timestamp::MAX)? {
            return Err(unfit());
        }

        let tables = worker.tables()?;
        for alias in subjects::aliases_of(&mut Applied::of(worker)?, entity)? {
            let is_personal = tables.mounts.iter().any(|mount| mount.id == alias.place.mount && mount.admits_people());
            let login = LoginOrigin { mount: alias.place.mount, alias: alias.place.name };
            let role = alias.metadata.get("role").map(String::as_str);
            if is_personal && let Some(author) = Author::of_login(context, login, role, &found.name)? {
                return Ok(Some(Self { name: found.name, entity, author }));
            }
        }

        Err(unfit())
    }
}

pub(crate) fn unfit() -> Refusal {
    Refusal::malformed(
        "the principal and the successor must be two people who have logged in, and the successor must still be able to",
    )
}
