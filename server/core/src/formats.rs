//! The format gate: what an older release cannot read is written only when every member can read it.
//!
//! Formats are numbers that grow by one. Format 1 is that of the releases that have no gate. Format 2 adds the tables from
//! `tenants` on, kinds of mounts that are named freely, several audit records in one command, and fields that those releases
//! would drop. Format 3 adds rules, and to the record of a secret what they ask of it. Format 4 adds mounts whose secrets
//! stand elsewhere. Format 5 adds what is imported from a snapshot of Vault. Each member tells which format it knows, beside
//! its version (`peers::rows`). The row of the tenant says which one is in use; without a row it is format 1. A command that
//! writes something new calls [`demand`] first. From then on no node can go back to an older release.

use keyward_crypto::Keyring;
use keyward_model::Table;
use keyward_node::build;
use keyward_peers::rows;
use keyward_state::draft::open;
use keyward_state::error::storage;
use keyward_state::tenant::Tenant;
use keyward_state::{Columns, Draft};
use keyward_storage::Reader;
use serde::{Deserialize, Serialize};

use crate::error::Refusal;

/// The format that is in use where nothing says so.
pub const FIRST: u32 = 1;

/// The row of a tenant.
#[derive(Debug, Serialize, Deserialize)]
struct TenantRow {
    /// What people call it.
    name: String,
    /// The format that is in use.
    format: u32,
}

/// Makes sure that this command may write `format`: puts it in use if every member knows it. Costs a look-up where it is in
/// use already.
///
/// # Errors
/// [`Refusal::Malformed`], which names the members that do not know it. A row cannot be read.
pub fn demand(draft: &mut Draft<'_>, format: u32) -> Result<(), Refusal> {
    if in_use(draft)? >= format {
        return Ok(());
    }
    let leader = draft.node();
    let mut lacking = rows::draft_nodes(draft)?;
    lacking.retain(|(number, row)| *number != leader && row.knows() < format);
    if !lacking.is_empty() {
        let names: Vec<String> = lacking.iter().map(|(_, row)| format!("`{}`", row.name)).collect();
        return Err(Refusal::malformed(format!(
            "this needs format {format} of the data, which not every member knows: {}\n\
             upgrade keyward there, then try again; `keyward operator formats` shows what each member knows",
            names.join(", ")
        )));
    }
    let row = TenantRow { name: Tenant::DEFAULT.name().to_owned(), format };
    let body = serde_json::to_vec(&row).map_err(|error| Refusal::internal(error.to_string()))?;
    Ok(draft.put(Table::Tenants, &Tenant::DEFAULT.key(), Columns::default(), &body)?)
}

/// The format that is in use, as all commands before this one leave it.
///
/// # Errors
/// The row cannot be read.
pub fn in_use(draft: &mut Draft<'_>) -> Result<u32, Refusal> {
    let row = draft.get(Table::Tenants, &Tenant::DEFAULT.key())?;
    row.map_or(Ok(FIRST), |opened| decode(opened.body.expose()))
}

/// The format that is in use in the state.
///
/// # Errors
/// The row cannot be read.
pub fn load(keyring: &Keyring, reader: &Reader) -> Result<u32, Refusal> {
    let Some(row) = reader.row(Table::Tenants, &Tenant::DEFAULT.key()).map_err(storage)? else { return Ok(FIRST) };
    decode(open(keyring, Table::Tenants, &row)?.body.expose())
}

/// Whether this node can go on with data in `format`.
///
/// # Errors
/// Why not, and what to do.
pub fn check(format: u32) -> Result<(), String> {
    if format <= build::FORMAT { Ok(()) } else { Err(too_old(format)) }
}

/// What a node is told whose release does not know `format`.
pub fn too_old(format: u32) -> String {
    format!(
        "the data of this cluster is in format {format}, which this node's release of keyward does not know\n\
         start the node with the release that the other members run, or a newer one"
    )
}

fn decode(body: &[u8]) -> Result<u32, Refusal> {
    let row: TenantRow = serde_json::from_slice(body).map_err(|error| Refusal::damaged("tenant row", error))?;
    Ok(row.format)
}
