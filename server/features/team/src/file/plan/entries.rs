//! Plans the entries. Those that were borrowed are left alone.

use std::collections::HashSet;

use keyward_api::team::Level;
use keyward_approvals::Settings;
use keyward_core::error::Refusal;
use keyward_core::pipeline::names::Kind;
use keyward_core::pipeline::team::{RESTRICTED_MEMBERS_MAX, is_large_group};
use keyward_core::rows::Applied;
use keyward_model::OrderBy as _;
use keyward_model::text::quoted;
use tokio::task::coop::consume_budget;

use super::{Action, Change, Gain, Holder, Planner};
use crate::access::listed::{EntryEdit, KnownResources, list_folders_of};
use crate::file::roster::entry_key;
use crate::file::text::{TeamFile, at_line, on_line};

impl Planner<'_, '_> {
    pub(super) async fn entries(&mut self, file: &TeamFile) -> Result<(), Refusal> {
        let roster = self.roster;
        let now = self.worker.app.barrier.effective_now();
        let is_reviewed = Settings::of(self.worker)?.is_on();
        let stored = roster.own_entries();

        let known: HashSet<_> = roster.entries.iter().map(|entry| entry.path.as_str()).collect();
        let paths = file.access.iter().flat_map(|(_, entries)| entries).map(|line| line.value.path.as_str());
        list_folders_of(self.steps, &Vec::from_iter(paths.filter(|path| !known.contains(path)))).await?;

        let mut resources = KnownResources::default();
        let mut seen = HashSet::new();
        for (name, entries) in &file.access {
            let Some(holder) = self.holder(name)? else { continue };
            let mut gives_values = false;
            for line in entries {
                consume_budget().await;
                let entry = &line.value;
                let key = entry_key(holder.id, entry.level, &entry.path);
                if !seen.insert(key) {
                    return Err(line.refusal(format!("`{}` has this entry twice", holder.name)));
                }

                let same = stored.get(&key).map(Vec::as_slice).unwrap_or_default();
                let edit = if entry.has_ended(now) {
                    self.plan.skipped.insert(at_line(line.number, "this entry has ended, and gives nothing"));
                    EntryEdit::removal(same)
                } else if holder.is_ended {
                    entry.narrowing(same)
                } else {
                    entry.edit(self.steps, holder.id, same, &mut resources).await.map_err(on_line(line.number))?
                };

                let Some(edit) = edit else { continue };
                gives_values |= edit.widens.is_some() && matches!(edit.level, Level::Read | Level::Write | Level::Use);
                self.change_entry(&holder, edit);
            }

            // The review of a single entry has the same limit.
            if is_reviewed
                && gives_values
                && holder.kind == Kind::Group
                && is_large_group(&mut Applied::of(self.worker)?, holder.id)?
            {
                let text =
                    format!("`{}` has more than {RESTRICTED_MEMBERS_MAX} members: name a smaller group", holder.name);
                self.plan.refusals.push(at_line(name.number, text));
            }
        }

        let mut lacking: Vec<(Holder, EntryEdit)> = Vec::new();
        for (key, same) in stored.iter().filter(|(key, _)| !seen.contains(*key)) {
            consume_budget().await;
            lacking.extend(roster.get(key.0).map(|known| self.holder_of(known)).zip(EntryEdit::removal(same)));
        }
        for entry in &roster.orphans {
            // The kind of a deleted holder is not known, and that of a person adds no word to the sentence.
            let name = format!("id:{}", entry.holder);
            let holder = Holder { id: entry.holder, name, kind: Kind::Person, is_ended: true };
            lacking.extend(EntryEdit::removal(&[entry]).map(|edit| (holder, edit)));
        }
        lacking.order_by(|one, other| (&one.0.name, &one.1.path).cmp(&(&other.0.name, &other.1.path)));
        for (holder, edit) in lacking {
            self.change_entry(&holder, edit);
        }
        Ok(())
    }

    fn change_entry(&mut self, holder: &Holder, edit: EntryEdit) {
        let who = holder.phrase();
        let access = edit.level.words_for(&edit.path);
        let text = match (&edit.before, &edit.after) {
            (_, None) => format!("no longer let {who} {access}"),
            (None, Some(terms)) => format!("let {who} {access}{}", terms.words()),
            (Some(before), Some(terms)) => {
                let earlier = Some(before.words()).filter(|words| !words.is_empty());
                let earlier = earlier.as_deref().map_or("without limits", |words| words.trim_start_matches([',', ' ']));
                let limits = Some(terms.words()).filter(|words| !words.is_empty());
                format!("let {who} {access}{} (so far {earlier})", limits.as_deref().unwrap_or(" without limits"))
            }
        };

        let revocation = (edit.after.is_none() && !self.unlisted.contains(&holder.id)).then(|| {
            format!("keyward access remove {} {} {}", quoted(&holder.name), edit.level.name(), quoted(&edit.path))
        });
        let bound = edit.widens.as_ref().map(|mount| mount.id.0.to_vec()).unwrap_or_default();
        let gain = if edit.widens.is_some() { Gain::Entry } else { Gain::None };
        self.push(Change { bound, revocation, ..Change::new(Action::Entry(Box::new(edit)), gain, text) }, &[holder.id]);
    }
}
