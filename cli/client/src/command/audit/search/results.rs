//! Chooses records by their resolved names, and prints them.

use keyward_api::audit::record::Record;
use keyward_api::audit::text::RECORDS_PER_LOOKUP;

use super::commands;
use super::names::Names;
use super::requests::Line;
use super::row::{self, Table};
use super::variable::ChangeFilter;
use crate::command::Session;
use crate::error::CliError;
use crate::terminal::output::Format;

/// The records that are collected before their commands are printed.
const HELD_MAX: usize = 4096;

/// The output of one search.
#[derive(Default)]
pub(super) struct Results {
    pub(super) names: Names,
    /// Folders, or for `-rights` any paths. A reference does not tell them, so no file or server can filter by them.
    paths: Vec<String>,
    /// The secrets and objects that are wanted besides the folders.
    pub(super) references: Vec<String>,
    /// For `-variable`.
    pub(super) variable: Option<ChangeFilter>,
    is_of_rights: bool,
    /// Each record gets a line, and not only each command.
    shows_all: bool,
    /// The records whose commands may go on in the next batch.
    held: Vec<Record>,
    table: Table,
    pub(super) found: usize,
    /// The records that may be in a folder, but whose secret has no name.
    pub(super) unnamed: usize,
}

impl Results {
    pub(super) fn new(paths: Vec<String>, is_of_rights: bool, shows_all: bool) -> Self {
        let table = if is_of_rights { Table::of_rights(&paths) } else { Table::default() };
        Self { paths, is_of_rights, shows_all, table, ..Self::default() }
    }

    pub(super) const fn has_folders(&self) -> bool {
        !self.is_of_rights && !self.paths.is_empty()
    }

    /// Records were found, but the table has left out all of them.
    pub(super) fn has_only_lookups(&self, session: &Session) -> bool {
        self.found > 0 && !self.is_of_rights && session.output.format() == Format::Table && self.table.is_empty()
    }

    /// Whether records have no name while the mount of a folder was not examined. Such a gap begins with its mount.
    pub(super) fn may_lack_records(&self) -> bool {
        let mut mounts = self.names.gaps.iter().filter_map(|gap| gap.split(' ').next().filter(|it| it.ends_with('/')));
        self.unnamed > 0 && mounts.any(|mount| self.paths.iter().any(|path| path.starts_with(mount)))
    }

    /// Keeps those of one batch of records that concern the variable or the paths.
    pub(super) fn select(&mut self, session: &mut Session, records: &mut Vec<Record>) -> Result<(), CliError> {
        records.retain(|record| !self.names.known.variables.excludes(record));
        if let Some(filter) = &self.variable {
            records.retain(|record| filter.matches(record));
        }
        if self.paths.is_empty() {
            return Ok(());
        }
        self.names.resolve(session, &records.iter().collect::<Vec<_>>());
        if self.names.unavailable {
            return Err(CliError::Local("a search by path needs the names in the records".into()));
        }

        let client = session.client()?;
        let known = &self.names.known;
        records.retain(|record| {
            if self.is_of_rights {
                return self.paths.iter().any(|path| known.changes_access_to(record, path));
            }
            if record.reference().is_some_and(|own| self.references.iter().any(|wanted| wanted == own)) {
                return true;
            }

            let is_within = self.paths.iter().filter_map(|path| known.is_within(record, path)).max();
            // The files of a node also have the records of other tenants, whose names never resolve.
            let is_own = record.tenant_id.as_deref() == client.own_tenant();
            self.unnamed += usize::from(is_own && is_within.is_none());
            is_within == Some(true)
        });
        Ok(())
    }

    /// Prints one batch of records. A table of commands may hold them back until [`Results::finish`].
    pub(super) fn print(&mut self, session: &mut Session, records: Vec<Record>) -> Result<(), CliError> {
        self.found += records.len();
        if let Some(filter) = &mut self.variable {
            filter.count(&records);
        }
        if self.shows_all || self.is_of_rights || session.output.format() != Format::Table {
            let lines: Vec<Line<'_>> = records.iter().map(|record| vec![record]).collect();
            return self.write(session, &lines);
        }

        self.held.extend(records);
        if self.held.len() >= HELD_MAX {
            let complete = commands::complete(&self.held);
            let later = self.held.split_off(complete);
            self.finish(session)?;
            self.held = later;
        }
        Ok(())
    }

    /// Prints the commands of the records that were held back.
    pub(super) fn finish(&mut self, session: &mut Session) -> Result<(), CliError> {
        let records = std::mem::take(&mut self.held);
        let mut batch = Vec::new();
        let mut count = 0;
        for line in commands::lines(&records) {
            if count + line.len() > RECORDS_PER_LOOKUP {
                self.write(session, &batch)?;
                batch.clear();
                count = 0;
            }
            count += line.len();
            batch.push(line);
        }
        self.write(session, &batch)
    }

    /// Writes lines whose names fit into one lookup.
    fn write(&mut self, session: &mut Session, lines: &[Line<'_>]) -> Result<(), CliError> {
        let records = lines.concat();
        if records.is_empty() {
            return Ok(());
        }
        self.names.resolve(session, &records);
        let text = match session.output.format() {
            Format::Table => self.table.lines(lines, &self.names),
            Format::Json | Format::Yaml => records.iter().map(|record| row::json(record, &self.names)).collect(),
        };
        session.output.text(&text)
    }
}
