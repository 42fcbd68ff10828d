//! The row that holds the number of the data format in use.

use keyward_crypto::Keyring;
use keyward_model::Table;
use keyward_storage::{Reader, Scope};
use serde::{Deserialize, Serialize};

use crate::draft::{Columns, Draft, open};
use crate::error::{StateError, storage};
use crate::tenant::Tenant;

/// The format of the previous release, and the lowest that this one writes. A leader that finds a lower one raises it in
/// its first command. No row is rewritten, so the decoders of all formats stay.
pub const FLOOR: u32 = 18;
/// The key of the row in [`Table::Tenants`]: the id of the tenant `default`.
pub const ROW: &[u8] = &[0; 16];
/// The format of a state without the row.
const FIRST: u32 = 1;

/// The row of the tenant `default`.
#[derive(Debug, Serialize, Deserialize)]
struct TenantRow {
    name: String,
    format: u32,
}

/// Puts `format` in use, unless a newer one is. A member that does not know it stops when it reads the row.
///
/// # Errors
/// The row cannot be read.
pub fn raise(draft: &mut Draft<'_>, format: u32) -> Result<(), StateError> {
    if in_use(draft)? >= format {
        return Ok(());
    }

    let row = TenantRow { name: Tenant::DEFAULT.name().to_owned(), format };
    let body = serde_json::to_vec(&row).map_err(StateError::internal)?;
    draft.in_default(|draft| draft.put(Table::Tenants, ROW, Columns::default(), &body))
}

/// Returns the format in use, as seen by the draft of any tenant.
///
/// # Errors
/// The row cannot be read.
pub fn in_use(draft: &mut Draft<'_>) -> Result<u32, StateError> {
    let row = draft.in_default(|draft| draft.get(Table::Tenants, ROW))?;
    row.map_or(Ok(FIRST), |row| decode(row.body.expose()))
}

/// Returns the format in use in the applied state. `keyring` is that of the tenant `default`.
///
/// # Errors
/// The row cannot be read.
pub fn load(keyring: &Keyring, reader: &Reader) -> Result<u32, StateError> {
    let Some(row) = reader.with_scope(Scope::DEFAULT).row(Table::Tenants, ROW).map_err(storage)? else {
        return Ok(FIRST);
    };
    decode(open(keyring, Table::Tenants, &row)?.body.expose())
}

fn decode(body: &[u8]) -> Result<u32, StateError> {
    let row = serde_json::from_slice::<TenantRow>(body);
    row.map(|row| row.format).map_err(|_| StateError::Damaged("the row with the data format is malformed".into()))
}
