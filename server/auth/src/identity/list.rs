//! Paginated lists of IDs and names, with `key_info` for each key.

use keyward_core::authorization::rights::Rights;
use keyward_core::error::Refusal;
use keyward_core::identity::subjects::rows::{StateView, key};
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::listing;
use keyward_core::rows::{RowFilter, RowWalk};
use keyward_core::tables::mounts::MountTable;
use keyward_model::{Id, Row, Table};
use keyward_state::draft::open;
use keyward_state::error::{integrity, storage};
use keyward_state::keys::Keys;
use keyward_wire::response::ApiResponse;
use serde_json::{Map, Value};

use super::response::Listed;

/// Returns the name and `key_info` of the item in the body of a row.
type Describe = fn(&mut StateView<'_>, &MountTable, &[u8]) -> Listed;

/// Lists the items stored by ID under `of`, in ID order. Reads only the requested page.
///
/// # Errors
/// The list is empty.
pub(super) async fn by_id(context: &Context<'_>, of: Id, describe: Describe) -> Result<ApiResponse, Refusal> {
    let after = match super::text(context, "after")? {
        None => None,
        Some(after) => {
            let id = Id::from_uuid(&after).ok_or(Refusal::malformed("`after` is not an id"))?;
            Some(key(of, id))
        }
    };

    let keys = context.keys()?;
    let mut page = Page::new(context, &keys, describe)?;
    let filter = RowFilter::Prefix(of.0.to_vec());

    let mut rows = RowWalk::filtered(context.worker, Table::Subjects, filter, after, |_, row| Ok(row));
    while page.has_capacity()
        && let Some(row) = rows.next().await?
    {
        page.add(&row, ListKey::Id)?;
    }

    page.into_response()
}

/// Lists the items under `items` by their names under `of`, ordered by lower-case name.
///
/// # Errors
/// The list is empty.
pub(super) async fn by_name(
    context: &Context<'_>,
    of: Id,
    items: Id,
    describe: Describe,
) -> Result<ApiResponse, Refusal> {
    let after = context.params.verbatim("after")?.unwrap_or_default().to_ascii_lowercase().into_bytes();
    let keys = context.keys()?;
    let mut named = Vec::new();
    let mut rows = RowWalk::new(context.worker, Table::Subjects, &of.0, |_, row| Ok(row));
    while let Some(row) = rows.next().await? {
        let name = keys.names().open(of, row.key.get(of.0.len()..).unwrap_or_default()).map_err(integrity)?;
        if name > after {
            named.push((name, row));
        }
    }

    named.sort_unstable_by(|a, b| a.0.cmp(&b.0));
    let mut page = Page::new(context, &keys, describe)?;
    for (_, row) in named {
        tokio::task::coop::consume_budget().await;
        if !page.has_capacity() {
            break;
        }
        if let Some(id) = open(&keys, Table::Subjects, &row)?.body.expose().first_chunk()
            && let Some(item) = context.reader().row(Table::Subjects, &key(items, Id(*id))).map_err(storage)?
        {
            page.add(&item, ListKey::Name)?;
        }
    }

    page.into_response()
}

/// The field that a list has as its keys. The other is in `key_info`.
#[derive(Clone, Copy)]
enum ListKey {
    Id,
    Name,
}

/// Builder for one page of a list.
struct Page<'a> {
    context: &'a Context<'a>,
    keys: &'a Keys,
    describe: Describe,
    /// Number of names that may still be added.
    remaining: usize,
    /// Set if the policy filters the listed keys.
    rights: Option<Rights<'a>>,
    names: Vec<String>,
    info: Map<String, Value>,
}

impl<'a> Page<'a> {
    fn new(context: &'a Context<'a>, keys: &'a Keys, describe: Describe) -> Result<Self, Refusal> {
        let rights = context.permit.keys_filter().map(|_| context.rights()).transpose()?;
        let remaining = listing::limit(context)?.unwrap_or(usize::MAX);
        Ok(Self { context, keys, describe, remaining, rights, names: Vec::new(), info: Map::new() })
    }

    fn has_capacity(&self) -> bool {
        self.remaining > 0
    }

    fn add(&mut self, row: &Row, by: ListKey) -> Result<(), Refusal> {
        let tables = self.context.worker.tables()?;
        let rows = &mut StateView { keyring: self.keys, reader: self.context.reader() };
        let body = open(self.keys, Table::Subjects, row)?.body;
        let described = (self.describe)(rows, &tables.mounts, body.expose())?;
        let (Some((name, mut key_info)), Some(&id)) = (described, row.key.last_chunk()) else { return Ok(()) };
        let id = Id(id);
        let (name, field, other) = match by {
            ListKey::Id => (id.to_uuid(), "name", name),
            ListKey::Name => (name, "id", id.to_uuid()),
        };
        key_info[field] = other.into();

        // A hidden name takes no place in the page, so the page's length does not reveal it.
        if let Some(rights) = &self.rights
            && let Some(filter) = self.context.permit.keys_filter()
            && !rights.is_key_visible(filter, &self.context.request.path, &name)
        {
            return Ok(());
        }

        self.info.insert(name.clone(), key_info);
        self.names.push(name);
        self.remaining = self.remaining.saturating_sub(1);
        Ok(())
    }

    fn into_response(self) -> Result<ApiResponse, Refusal> {
        if self.names.is_empty() {
            return Err(Refusal::Absent);
        }
        // `json!` would copy both.
        let data = [("key_info", Value::Object(self.info)), ("keys", self.names.into())];
        Ok(ApiResponse::data(&Value::from_iter(data)))
    }
}
