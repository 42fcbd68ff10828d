//! `GET /v1/rotations`: the rotations of the secrets whose metadata the caller may read.

use std::cell::RefCell;

use keyward_api::rotations::{RotationPage, RotationQuery, State};
use keyward_api::routes::rotations::LIST_ROTATIONS;
use keyward_core::error::{Problem, Refusal};
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::declared::respond;
use keyward_core::request::input::{INVALID_AFTER, invalid, page_size};
use keyward_model::SecretUri;
use keyward_model::secret_uri::Form;
use keyward_model::secret_uri::covers;
use keyward_wire::response::ApiResponse;

use crate::target::Right;
use crate::{Rotation, RotationId, Scope, rows, view};

const PAGE_DEFAULT: usize = 100;
/// Maximum rotations that one request looks at. The next page continues from there.
const SCANNED_MAX: usize = 10_000;
/// Rotations between two chances for other requests to run.
const CHUNK: usize = 100;

/// The conditions of a listing.
struct Filter<'a> {
    /// The URI of a secret, or of a folder.
    prefix: Option<String>,
    /// The path of a secret or a folder, without a trailing slash.
    path: Option<&'a str>,
    states: &'a [State],
    active: Option<bool>,
}

pub(super) async fn list(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let worker = context.worker;
    let unused = RefCell::new(context.audit().borrow().clone());
    let caller = context.authorizer()?.with_record(&unused);
    let query = context.input(&LIST_ROTATIONS)?;
    let filter = Filter::read(&query)?;
    let limit = page_size(query.limit.or(Some(PAGE_DEFAULT)))?;
    let after = query.after.as_deref().map(|text| RotationId::parse(text).ok_or_else(|| invalid(INVALID_AFTER)));

    let mut after = after.transpose()?;
    let mut page = RotationPage::default();
    let finish = |page: RotationPage, next: Option<RotationId>| {
        respond(&LIST_ROTATIONS, &RotationPage { next: next.map(|id| id.to_string()), ..page })
    };
    for _ in 0..SCANNED_MAX / CHUNK {
        let tables = worker.tables()?;
        let chunk = rows::page(worker, after, CHUNK)?;
        if chunk.is_empty() {
            return finish(page, None);
        }

        for rotation in &chunk {
            let mount = tables.mounts.by_id(rotation.mount);
            if let Some(mount) = mount.filter(|_| filter.accepts_state(rotation)) {
                let scope = Scope::for_caller(caller, mount, &rotation.path)?;
                if filter.accepts_name(&scope) && scope.may(Right::ReadMetadata) {
                    if page.rotations.len() == limit {
                        let last = page.rotations.last().and_then(|last| RotationId::parse(&last.id));
                        return finish(page, last);
                    }
                    page.rotations.push(view::with_keys(&scope, rotation));
                }
            }

            after = Some(rotation.id);
        }

        tokio::task::yield_now().await;
    }

    finish(page, after)
}

impl<'a> Filter<'a> {
    fn read(query: &'a RotationQuery) -> Result<Self, Refusal> {
        let form = |text: &str| if text.ends_with('/') { Form::Prefix } else { Form::Secret };
        let prefix = query.prefix.as_deref().map(|text| SecretUri::parse(text, form(text))).transpose()?;
        let path = query.path.as_deref().map(|path| path.trim_end_matches('/'));
        if prefix.is_some() && path.is_some() {
            return Err(Refusal::Problem(Problem::DOUBLE_MOUNT_SOURCE));
        }

        Ok(Self { prefix: prefix.map(|uri| uri.base()), path, states: &query.state, active: query.active })
    }

    fn accepts_state(&self, rotation: &Rotation) -> bool {
        (self.states.is_empty() || self.states.contains(&rotation.state))
            && self.active.is_none_or(|active| active == rotation.is_active())
    }

    fn accepts_name(&self, scope: &Scope<'_>) -> bool {
        let has_uri = |wanted: &String| scope.uri().is_some_and(|uri| covers(wanted, &uri));
        let has_path = |wanted: &str| {
            // A static role has two paths.
            let named = wanted.strip_prefix(scope.mount.path.as_str()).and_then(|path| scope.target().parse_path(path));
            named.is_some_and(|path| path == scope.path)
                || scope.typed_path().strip_prefix(wanted).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
        };
        self.prefix.as_ref().is_none_or(has_uri) && self.path.is_none_or(has_path)
    }
}
