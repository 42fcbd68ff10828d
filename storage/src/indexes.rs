//! Whether the indexes hold exactly the rows of their tables: a token that is missing from one would escape revocation.
//!
//! SQLite's own check looks each row up in each index, which takes several times as long as to read all rows. So table and
//! index are first read from end to end. If both are in order and have the same entries, every look-up finds its rows. In any
//! other case SQLite judges.

use std::hash::{BuildHasher as _, RandomState};

use keyward_model::Table;
use rusqlite::Connection;
use rusqlite::types::ValueRef;

use crate::StoreError;
use crate::digest::Parts;

/// The tables with an index of their own, and the column of each index.
const INDEXES: [(Table, &[Column]); 8] = [
    (Table::Tokens, &[Column::Group, Column::Due]),
    (Table::Wrapped, &[Column::Due]),
    (Table::Repeats, &[Column::Due]),
    (Table::Subjects, &[Column::Group]),
    (Table::Credentials, &[Column::Group, Column::Due]),
    (Table::Grants, &[Column::Group, Column::Due]),
    (Table::Leases, &[Column::Group, Column::Due]),
    (Table::Works, &[Column::Due]),
];

/// All that a database may define.
const SCHEMA: &str = include_str!("../schema.sql");
const DEFINITIONS: &str = "-- storage::indexes::definitions\nSELECT sql FROM sqlite_schema WHERE sql IS NOT NULL";

#[derive(Clone, Copy)]
enum Column {
    Group,
    Due,
}

/// An entry of an index: group, moment and key, of which it has the key and one more. Ordered as SQLite orders them.
type Entry<'a> = (&'a [u8], i64, &'a [u8]);

/// What the indexes must hold, by the rows of the tables.
#[derive(Default)]
pub(crate) struct Expected {
    /// Drawn for each check, so that nobody can prepare other entries with the same sum.
    hasher: RandomState,
    tables: [Rows; INDEXES.len()],
}

#[derive(Default)]
struct Rows {
    last: Option<Vec<u8>>,
    is_disordered: bool,
    /// The hashes of the entries added up, by [`Column`].
    sums: [u128; 2],
}

impl Expected {
    /// Takes the next row of a table, as it lies in the database.
    pub(crate) fn add(&mut self, table: Table, key: &[u8], parts: &Parts<'_>) {
        let Some(at) = INDEXES.iter().position(|(indexed, _)| *indexed == table) else { return };
        let rows = &mut self.tables[at];
        rows.is_disordered |= rows.last.as_deref() >= Some(key);
        key.clone_into(rows.last.get_or_insert_default());
        let hash = |entry: Entry<'_>| u128::from(self.hasher.hash_one(entry));
        rows.sums[Column::Group as usize] += hash((parts.group, 0, key));
        rows.sums[Column::Due as usize] += parts.due.map_or(0, |due| hash((&[], due, key)));
    }

    /// Holds the indexes against the rows, in the transaction in which those were read.
    pub(crate) fn check(&self, connection: &Connection) -> Result<(), StoreError> {
        for table in self.doubted(connection) {
            let text = format!("-- storage::indexes::check\nPRAGMA integrity_check({})", table.name());
            let answer = connection.query_row(&text, [], |row| row.get::<_, String>(0));
            let answer = answer.map_err(|e| StoreError::doing("checking an index", &e))?;
            if answer != "ok" {
                return Err(StoreError::corrupt("sqlite_schema", &[], answer));
            }
        }
        Ok(())
    }

    /// The tables that reading does not show to be sound.
    fn doubted(&self, connection: &Connection) -> Vec<Table> {
        let is_ours = has_only_our_definitions(connection).unwrap_or(false);
        let is_sound = |table, columns: &[Column], rows: &Rows| {
            let agrees = |&column: &Column| self.sum(connection, table, column) == Some(rows.sums[column as usize]);
            is_ours && !rows.is_disordered && columns.iter().all(agrees)
        };
        let tables = INDEXES.iter().zip(&self.tables);
        tables
            .filter(|((table, columns), rows)| !is_sound(*table, columns, rows))
            .map(|((table, _), _)| *table)
            .collect()
    }

    /// The hashes of an index's entries added up; `None` if it cannot be read or is not in order.
    fn sum(&self, connection: &Connection, table: Table, column: Column) -> Option<u128> {
        let table = table.name();
        let text = match column {
            Column::Group => format!("SELECT grp, key FROM {table} INDEXED BY {table}_grp"),
            Column::Due => format!("SELECT due, key FROM {table} INDEXED BY {table}_due WHERE due IS NOT NULL"),
        };
        let mut statement = connection.prepare(&format!("-- storage::indexes::sum\n{text}")).ok()?;
        let mut rows = statement.query([]).ok()?;
        let (mut sum, mut last) = (0, None::<(Vec<u8>, i64, Vec<u8>)>);
        while let Some(row) = rows.next().ok()? {
            let entry: Entry<'_> = match (column, row.get_ref(0).ok()?, row.get_ref(1).ok()?) {
                (Column::Group, ValueRef::Blob(group), ValueRef::Blob(key)) => (group, 0, key),
                (Column::Due, ValueRef::Integer(due), ValueRef::Blob(key)) => (&[], due, key),
                _ => return None,
            };
            if last.as_ref().is_some_and(|(group, due, key)| (&group[..], *due, &key[..]) >= entry) {
                return None;
            }
            let (group, due, key) = last.get_or_insert_default();
            entry.0.clone_into(group);
            *due = entry.1;
            entry.2.clone_into(key);
            sum += u128::from(self.hasher.hash_one(entry));
        }
        Some(sum)
    }
}

/// A look-up might use an index that is defined otherwise, or one more.
fn has_only_our_definitions(connection: &Connection) -> rusqlite::Result<bool> {
    let mut statement = connection.prepare(DEFINITIONS)?;
    let definitions: Vec<String> = statement.query_map([], |row| row.get(0))?.collect::<Result<_, _>>()?;
    Ok(definitions.iter().all(|text| SCHEMA.contains(&format!("\n{text};\n"))))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Options, Store, lookup};

    const TOKENS: &str = "INSERT INTO tokens VALUES (x'01', 1, x'bb', 7, NULL, x''), (x'02', 1, x'aa', -5, NULL, x''),
        (x'03', 1, x'', NULL, NULL, x'')";

    /// What is doubted in a new database with three tokens after these statements, and whether it is refused.
    fn verdict(steps: &[&str]) -> (Vec<Table>, bool) {
        let folder = tempfile::tempdir().unwrap();
        drop(Store::open(folder.path(), &Options::default()).unwrap());
        let open = || Connection::open(folder.path().join(Store::FILE)).unwrap();
        for step in [TOKENS].iter().chain(steps) {
            open().execute_batch(&format!("PRAGMA writable_schema = ON; {step}")).unwrap();
        }
        let (connection, mut expected) = (open(), Expected::default());
        lookup::each_parts(&connection, &Table::ALL, |table, key, parts| expected.add(table, key, parts)).unwrap();
        (expected.doubted(&connection), expected.check(&connection).is_err())
    }

    #[test]
    fn a_sound_database_is_only_read() {
        assert_eq!(verdict(&[]), (vec![], false));
        let known: usize = INDEXES.iter().map(|(_, columns)| columns.len()).sum();
        assert_eq!(SCHEMA.matches("CREATE INDEX").count(), known);
    }

    #[test]
    fn an_index_with_other_entries_or_another_order_is_refused() {
        const GROUP: &str = "CREATE INDEX tokens_grp ON tokens(grp)";
        const DUE: &str = "CREATE INDEX tokens_due ON tokens(due) WHERE due IS NOT NULL";
        for (name, ours, built) in [
            ("tokens_grp", GROUP, "(grp) WHERE key != x'02'"),
            ("tokens_grp", GROUP, "(grp DESC)"),
            ("tokens_grp", GROUP, "(body)"),
            ("tokens_due", DUE, "(due) WHERE due > 0"),
            ("tokens_due", DUE, "(due DESC) WHERE due IS NOT NULL"),
            ("tokens_due", DUE, "(rev) WHERE due IS NOT NULL"),
        ] {
            let build = format!("DROP INDEX {name}; CREATE INDEX {name} ON tokens{built}");
            let disguise = format!("UPDATE sqlite_schema SET sql = '{ours}' WHERE name = '{name}'");
            assert_eq!(verdict(&[&build, &disguise]), (vec![Table::Tokens], true), "{built}");
        }
    }

    #[test]
    fn an_index_that_is_not_ours_is_left_to_sqlite() {
        let sound = "CREATE INDEX more ON tokens(grp)";
        assert!(!verdict(&[sound]).1);
        let disguise = format!("UPDATE sqlite_schema SET sql = '{sound}' WHERE name = 'more'");
        assert!(verdict(&[&format!("{sound} WHERE key != x'02'"), &disguise]).1);
    }
}
