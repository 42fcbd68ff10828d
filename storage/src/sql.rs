//! The same statement for each table of sealed rows.

use keyward_model::Table;

/// One SQL text per table, in the order of [`Table::ALL`].
pub(crate) struct PerTable(pub(crate) [&'static str; Table::ALL.len()]);

impl PerTable {
    /// Returns the statement for `table`.
    pub(crate) const fn of(&self, table: Table) -> &'static str {
        self.0[table as usize - 1]
    }
}

/// The SQL text `$before table $after` for each table.
macro_rules! per_table {
    ($before:literal, $after:literal) => {
        $crate::sql::PerTable(keyward_model::per_table!($before, $after))
    };
}
pub(crate) use per_table;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statements_are_in_table_order() {
        const NAMES: PerTable = per_table!("", "");
        for table in Table::ALL {
            assert_eq!(NAMES.of(table), table.name());
        }
    }
}
