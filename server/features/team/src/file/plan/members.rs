//! Plans the people and machines: adds the new ones, compares the logins of the others, and disables those that a file lacks.

use std::collections::HashSet;

use keyward_api::team::{NewMachine, NewPerson};
use keyward_core::error::Refusal;
use keyward_core::pipeline::names::Kind;
use keyward_core::pipeline::subject::auth_mount_name;
use keyward_model::Id;
use keyward_model::text::quoted;
use serde_json::json;
use tokio::task::coop::consume_budget;

use super::{Action, Change, Gain, Holder, Planner};
use crate::file::roster::Known;
use crate::file::text::{Line, TeamFile, at_line, on_line};
use crate::machines::Method;
use crate::members::{has_login, new_name};
use crate::sso::{self, ProviderLogin};

/// The meaning of a name in `[people]` or `[machines]`.
enum Declared<'p> {
    New,
    Existing(&'p Known),
    /// It was ended by hand, and stays so.
    Skipped,
}

impl<'p> Planner<'p, '_> {
    pub(super) async fn members(&mut self, file: &TeamFile, address: Option<&str>) -> Result<(), Refusal> {
        let usual = self.steps.method(&["oidc", "ldap"], None).ok().flatten();
        let provider = usual.as_deref().map(auth_mount_name);
        let mut logins = HashSet::new();
        for line in &file.people {
            consume_budget().await;
            match self.declare(line.number, &line.value.name, Kind::Person)? {
                Declared::New => self.add_person(line, provider, &mut logins).await.map_err(on_line(line.number))?,
                Declared::Existing(known) => self.compare_person(line, known)?,
                Declared::Skipped => {}
            }
        }

        for line in &file.machines {
            consume_budget().await;
            match self.declare(line.number, &line.value.name, Kind::Machine)? {
                Declared::New => self.add_machine(line, address, &mut logins).await.map_err(on_line(line.number))?,
                Declared::Existing(known) => self.compare_machine(line, known).map_err(on_line(line.number))?,
                Declared::Skipped => {}
            }
        }

        let roster = self.roster;
        for known in roster.parties.iter().filter(|known| known.is_managed) {
            consume_budget().await;
            if !self.listed.contains(&known.id) {
                self.disable(known)?;
            }
        }
        Ok(())
    }

    /// Checks the name of a new member or group as the single commands do, and gives it an id.
    pub(super) async fn add_name(&mut self, name: &str, kind: Kind) -> Result<Holder, Refusal> {
        if self.is_in_use(name).await? {
            new_name::check(self.worker, name, None)?;
        } else {
            new_name::check_form(name)?;
        }

        let id = Id::random(self.worker.app.barrier.entropy());
        let holder = Holder { id, name: name.to_owned(), kind, is_ended: false };
        if self.absent.insert(name.to_owned(), Some(holder.clone())).is_some() {
            return Err(Refusal::malformed(format!("`{name}` is already the name of a person or machine")));
        }
        Ok(holder)
    }

    async fn is_in_use(&mut self, name: &str) -> Result<bool, Refusal> {
        if self.names_in_use.is_none() {
            self.names_in_use = Some(self.roster.names_in_use(self.worker).await?);
        }
        Ok(self.names_in_use.as_ref().is_some_and(|all| all.contains(&name.to_lowercase())))
    }

    fn declare(&mut self, line: usize, name: &str, kind: Kind) -> Result<Declared<'p>, Refusal> {
        let Some(known) = self.only(line, name, Some(kind))? else {
            let former = self.roster.once_named(name).filter(|_| self.roster.named(name, None).is_empty());
            let Some(id) = former else { return Ok(Declared::New) };

            // A member who was renamed is not missing from the file.
            let renamed = self.former(name, id);
            self.listed.extend(renamed.as_ref().map(|holder| holder.id));
            self.absent.insert(name.to_lowercase(), renamed);
            return Ok(Declared::Skipped);
        };

        self.listed.insert(known.id);
        if let Some(end) = known.end {
            self.skip(&known.party.name, end);
            return Ok(Declared::Skipped);
        }

        if known.is_unlisted {
            let text = format!("enable the {} `{}` again", kind.name(), known.party.name);
            let path = self.entity_path(&self.holder_of(known));
            self.push(Change::new(Action::Enable(known.id), Gain::Membership, text).at(path), &[known.id]);
        }
        Ok(Declared::Existing(known))
    }

    fn disable(&mut self, known: &Known) -> Result<(), Refusal> {
        let party = &known.party;
        if party.disabled {
            self.unlisted.extend(known.is_unlisted.then_some(known.id));
            return Ok(());
        }
        if self.is_caller(known.id)? {
            self.spared = Some(known.id);
            self.plan.skipped.insert(format!("the file lacks `{}`, but does not disable its own caller", party.name));
            return Ok(());
        }

        let holder = self.holder_of(known);
        let name = quoted(&holder.name);
        let command = if party.kind == Kind::Machine || known.end.is_some() {
            format!("{} remove {name}", holder.command())
        } else {
            format!("keyward offboard {name}")
        };
        self.plan.next_steps.push(command.clone());
        self.unlisted.insert(known.id);

        let text = format!("disable the {} `{}`", party.kind.name(), party.name);
        let change = Change::new(Action::Disable(known.id), Gain::None, text).at(self.entity_path(&holder));
        self.push(Change { revocation: Some(command), ..change }, &[]);
        Ok(())
    }

    /// `provider` is the only auth method for single sign-on, which saves a search of all mounts for each person.
    async fn add_person(
        &mut self,
        line: &Line<NewPerson>,
        provider: Option<&str>,
        logins: &mut HashSet<String>,
    ) -> Result<(), Refusal> {
        let person = &line.value;
        let name = &person.name;
        let holder = self.add_name(name, Kind::Person).await?;

        let mut text = format!("add the person `{name}`");
        if let Some(address) = &person.sso {
            let login = ProviderLogin::at(self.steps, address, person.mount.as_deref().or(provider))?;
            if self.is_in_use(address).await? {
                sso::check_free(self.steps, name, &login.mount, address)?;
            }
            claim(logins, format!("{}{address}", login.mount.path))?;
            text += &format!(", who logs in as `{address}` at {}", login.mount.path);
        } else {
            self.plan.next_steps.push(format!("keyward people invite {name}"));
        }

        let action = Action::AddPerson(holder.id, Box::new(Line { number: line.number, value: person.clone() }));
        let change = Change::new(action, Gain::Newcomer, text).at(self.entity_path(&holder));
        self.push(Change { bound: json!(person).to_string().into_bytes(), ..change }, &[]);
        Ok(())
    }

    /// A file without `sso` says nothing about the login of a member, so that they can be moved by hand. Anybody else
    /// must have a password: a stranger may have logged in under the name of a newcomer.
    fn compare_person(&mut self, line: &Line<NewPerson>, known: &Known) -> Result<(), Refusal> {
        let Some(address) = &line.value.sso else {
            if !known.is_managed && known.party.logins.iter().all(|login| login.mount.type_name() != "userpass") {
                self.refuse_taken_name(line.number, known);
            } else if known.is_managed && !has_login(self.worker, &known.party)? {
                let name = &known.party.name;
                let text =
                    format!("`{name}` has no login any more: run `keyward people invite {} -reset`", quoted(name));
                self.plan.skipped.insert(at_line(line.number, text));
            }
            return Ok(());
        };
        if ProviderLogin::find(self.worker, &known.party, address, &|_| true)?.is_some() {
            return Ok(());
        }

        let name = &known.party.name;
        let command = format!("keyward people change {} -sso={}", quoted(name), quoted(address));
        let message = |state: &str| at_line(line.number, format!("`{name}` {state}, or run `{command}`"));
        if !known.is_managed {
            self.plan.refusals.push(message("has another login: correct the file"));
        } else if has_login(self.worker, &known.party)? {
            self.refuse_difference(message("has another login: correct the file"));
        } else {
            self.plan.skipped.insert(message("has no login any more: delete this line"));
        }
        Ok(())
    }

    pub(super) fn refuse_taken_name(&mut self, line: usize, known: &Known) {
        let text = format!(
            "`{}` is the name of an unmanaged {} who logs in another way: choose another name, or delete this line if \
             that one is meant",
            known.party.name,
            known.party.kind.name()
        );
        self.plan.refusals.push(at_line(line, text));
    }

    async fn add_machine(
        &mut self,
        line: &Line<NewMachine>,
        address: Option<&str>,
        logins: &mut HashSet<String>,
    ) -> Result<(), Refusal> {
        let mut machine = line.value.clone();
        let name = &line.value.name;
        let holder = self.add_name(name, Kind::Machine).await?;

        let mut text = format!("add the machine `{name}`");
        let mut command = "lines";
        match Method::of(&line.value)? {
            Method::AppRole => command = "rotate",
            Method::Job(job) => {
                address.unwrap_or_default().clone_into(&mut machine.address);
                let when =
                    job.branch.map_or_else(|| "for pull requests".to_owned(), |it| format!("on the branch {it}"));
                text += &format!(", for the jobs of {} {} (id {}) {when}", job.system.field(), job.project, job.id);
            }
            Method::Pod(pod) => {
                claim(logins, format!("{} {}", machine.mount.as_deref().unwrap_or_default(), pod.alias))?;
                text += &format!(", for the pods of {}", pod.alias);
            }
        }
        if let Some(issuer) = &machine.issuer {
            text +=
                &format!(", from {issuer}{}", if machine.issuer_ca.is_some() { " with a CA of its own" } else { "" });
        } else if machine.issuer_ca.is_some() {
            text += ", with a CA of its own for the issuer";
        }
        if let Some(mount) = &machine.mount {
            text += &format!(", at auth/{mount}");
        }
        self.plan.next_steps.push(format!("keyward machine {command} {name}"));

        let bound = json!(machine).to_string().into_bytes();
        let action = Action::AddMachine(holder.id, Box::new(Line { number: line.number, value: machine }));
        let change = Change::new(action, Gain::Newcomer, text).at(self.entity_path(&holder));
        self.push(Change { bound, ..change }, &[]);
        Ok(())
    }
}

/// Refuses a login that an earlier line has given to another new member.
fn claim(logins: &mut HashSet<String>, mut login: String) -> Result<(), Refusal> {
    login.make_ascii_lowercase();
    if logins.insert(login) { Ok(()) } else { Err(Refusal::malformed("the file gives this login to two members")) }
}
