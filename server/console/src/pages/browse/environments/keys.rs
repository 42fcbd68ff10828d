//! The keys that a secret has in one environment and lacks in another.

use std::collections::BTreeSet;

use super::matrix::{Column, Matrix, State};
use crate::context::Context;
use crate::pages::secret::variable_names;

/// Secrets of one table whose keys are read. The others say that they were not compared.
const KEY_READS_MAX: usize = 150;
/// Missing keys that one cell names.
const NAMED_MAX: usize = 50;

/// Compares the keys in each row.
pub(super) async fn compare(context: &Context, matrix: &mut Matrix<'_>) {
    let mut reads = 0;
    for row in &mut matrix.rows {
        let mut found = Vec::new();
        for (cell, column) in row.cells.iter().zip(&matrix.columns) {
            found.push(if cell.state != State::Present {
                Err("")
            } else if row.is_folder() || reads == KEY_READS_MAX {
                Err("variables not compared: choose a smaller folder")
            } else {
                reads += 1;
                read(context, column, &row.name).await.ok_or("its variables could not be read")
            });
        }

        let all: BTreeSet<_> = found.iter().flatten().flatten().cloned().collect();
        for (cell, keys) in row.cells.iter_mut().zip(&found) {
            cell.remark = match keys {
                Err(remark) => (*remark).to_owned(),
                Ok(keys) => {
                    cell.missing_keys = all.difference(keys).take(NAMED_MAX).cloned().collect();
                    format!("{} of {} variables", keys.len(), all.len())
                }
            };
        }
    }
}

async fn read(context: &Context, column: &Column<'_>, name: &str) -> Option<BTreeSet<String>> {
    let result = variable_names(context, &format!("{}{name}", column.path)).await.ok()?;
    Some(result.names.filter(|_| !result.deleted)?.into_iter().map(|name| name.key).collect())
}
