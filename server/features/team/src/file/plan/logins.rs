//! Compares the login of a machine that exists with its line. The stored role is compared with the one that the line
//! would make, so a role that no line can describe is a difference too.

use std::collections::BTreeSet;
use std::sync::Arc;

use keyward_api::team::NewMachine;
use keyward_auth::approle::lifetime;
use keyward_auth::jwt::job;
use keyward_auth::kubernetes::pod_role;
use keyward_core::error::Refusal;
use keyward_core::pipeline::names::{self, Login, Party};
use keyward_core::pipeline::passes_on;
use keyward_core::pipeline::subject::auth_mount_name;
use keyward_core::runtime::worker::Worker;
use keyward_model::text::quoted;
use serde_json::Value;

use super::{Action, Change, Gain, Planner};
use crate::file::roster::Known;
use crate::file::text::{Line, at_line};
use crate::machines::ci::Job;
use crate::machines::settings::{self, ClaimsChange};
use crate::machines::{Method, POD_AUDIENCE, has_deleted_role};

const ANOTHER_WAY: &str = "logs in another way";

enum Comparison {
    Same,
    /// Other claims mend it. The text is the sentence of the plan.
    Claims(Box<ClaimsChange>, String),
    /// No plan mends it safely. The text follows the machine's name.
    Differs(String),
}

impl Planner<'_, '_> {
    pub(super) fn compare_machine(&mut self, line: &Line<NewMachine>, known: &Known) -> Result<(), Refusal> {
        let worker = self.worker;
        let wanted = &line.value;
        let name = &known.party.name;
        if !known.is_managed && settings::of(worker, &known.party)?.is_none() {
            self.refuse_taken_name(line.number, known);
            return Ok(());
        }

        let anew = format!("run `keyward machine remove {}` and add it by hand", quoted(name));
        let comparison = match open_logins(worker, &known.party)?.as_slice() {
            [] => {
                let text = format!("`{name}` has lost its role: correct the file, or {anew}");
                self.plan.skipped.insert(at_line(line.number, text));
                return Ok(());
            }
            [login] => compare_login(worker, name, login, wanted)?,
            _ => Comparison::Differs("has several logins".to_owned()),
        };

        let binds = self.roster.binds(known.id);
        let passes = known.party.id.is_some() && passes_on::is_set(worker, known.id)?;
        let is_same = matches!(comparison, Comparison::Same) && binds == wanted.bind && passes == wanted.passes_on;
        match comparison {
            Comparison::Differs(clause) => {
                let text = format!("`{name}` {clause}: correct the file or the login, or {anew}");
                self.refuse_difference(at_line(line.number, text));
                return Ok(());
            }
            _ if !known.is_managed && !is_same => {
                let text = format!("`{name}` has other settings, and is unmanaged: correct or delete this line");
                self.refuse_difference(at_line(line.number, text));
                return Ok(());
            }
            Comparison::Claims(claims, text) => {
                let path = format!("{}role/{}", claims.mount.path, claims.role);
                let gain = if admits_all_of(&claims.before, &claims.after) { Gain::None } else { Gain::Membership };
                if !admits_all_of(&claims.after, &claims.before) {
                    self.restricted.push((known.id, "could no longer log in with the claims that it may have now"));
                }
                let bound = claims.after.to_string().into_bytes();
                self.push(Change { bound, ..Change::new(Action::Claims(claims), gain, text).at(path) }, &[known.id]);
            }
            Comparison::Same => {}
        }

        let path = self.entity_path(&self.holder_of(known));
        if binds != wanted.bind {
            let gain = if wanted.bind { Gain::None } else { Gain::Membership };
            let text =
                format!("{} `{name}` log in without binding its token", if binds { "let" } else { "no longer let" });
            self.restricted.extend(wanted.bind.then_some((known.id, "could no longer log in without a binding")));
            self.push(Change::new(Action::Bind(known.id, wanted.bind), gain, text).at(path.clone()), &[known.id]);
        }
        if passes != wanted.passes_on {
            let text = format!(
                "note that `{name}` {} values on",
                if wanted.passes_on { "passes" } else { "no longer passes" }
            );
            self.push(Change::new(Action::PassOn(known.id, wanted.passes_on), Gain::None, text).at(path), &[]);
        }
        Ok(())
    }
}

/// The logins that still have a role. Every role of a job's auth method admits the job, whichever it used last.
fn open_logins<'a>(worker: &Worker, party: &'a Party) -> Result<Vec<&'a Login>, Refusal> {
    let mut open = Vec::new();
    for login in &party.logins {
        let has_role = if login.mount.type_name() == "jwt" {
            !roles_beside(worker, login)?.is_empty()
        } else {
            !has_deleted_role(worker, party, login)?
        };
        open.extend(has_role.then_some(login));
    }
    Ok(open)
}

/// The names of all roles at the auth method of a login.
fn roles_beside(worker: &Worker, login: &Login) -> Result<Vec<String>, Refusal> {
    let Some(accounts) = names::accounts(&login.mount) else { return Ok(Vec::new()) };
    (accounts.names)(worker, &login.mount)
}

fn compare_login(worker: &Worker, name: &str, login: &Login, wanted: &NewMachine) -> Result<Comparison, Refusal> {
    if wanted.mount.as_deref().is_some_and(|path| path.trim_matches('/') != auth_mount_name(&login.mount)) {
        return Ok(Comparison::Differs(ANOTHER_WAY.to_owned()));
    }

    let role = login.role.as_deref().unwrap_or_default();
    let clause = match (Method::of(wanted)?, login.mount.type_name()) {
        (Method::Job(job), "jwt") if login.alias.as_ref() == Some(&job.id) => {
            return compare_job(worker, name, login, wanted, &job);
        }
        (Method::AppRole, "approle") => {
            (!lifetime::needs_secret_id(worker, &login.mount, role)?).then_some("logs in without a secret id")
        }
        (Method::Pod(pod), "kubernetes") if login.alias.as_deref() == Some(pod.alias) => {
            // The last login may have used a role that many pods share.
            let mut stored = pod_role(worker, &login.mount, name)?;
            if stored.is_none() {
                stored = pod_role(worker, &login.mount, role)?;
            }
            match stored {
                Some(own) if own.account.as_deref() != Some(pod.alias) || own.audience != POD_AUDIENCE => {
                    Some("has a role for other service accounts or another audience")
                }
                Some(own) if wanted.issuer.as_ref().is_some_and(|host| *host != own.host) => {
                    Some("has another `issuer`")
                }
                Some(own) if wanted.issuer_ca.as_ref().is_some_and(|pem| pem.trim() != own.authority.trim()) => {
                    Some("has another `issuer_ca`")
                }
                Some(_) => None,
                None => Some(ANOTHER_WAY),
            }
        }
        _ => Some(ANOTHER_WAY),
    };
    Ok(clause.map_or(Comparison::Same, |clause| Comparison::Differs(clause.to_owned())))
}

fn compare_job(
    worker: &Worker,
    name: &str,
    login: &Login,
    wanted: &NewMachine,
    jobs: &Job<'_>,
) -> Result<Comparison, Refusal> {
    let method = &login.mount.path;
    let roles = roles_beside(worker, login)?;
    let [role] = roles.as_slice() else {
        return Ok(Comparison::Differs(format!("can log in with each of the {} roles in {method}role", roles.len())));
    };
    let Some(stored) = job::find(worker, login.mount.id, role)?.filter(|it| it.user_claim == jobs.system.id_claim())
    else {
        return Ok(Comparison::Differs(ANOTHER_WAY.to_owned()));
    };

    if stored.issuer != wanted.issuer.as_deref().unwrap_or(jobs.system.issuer()) {
        return Ok(Comparison::Differs(format!("has another `issuer` in {method}config")));
    }
    if stored.issuer_ca.trim() != wanted.issuer_ca.as_deref().unwrap_or_default().trim() {
        return Ok(Comparison::Differs(format!("has another `issuer_ca` in {method}config")));
    }

    // A file cannot state a further claim, so it must not take that restriction away.
    let before = stored.claims;
    let after = jobs.claims();
    if let Some(claim) = claim_names(&before).find(|claim| after[*claim].is_null()) {
        return Ok(Comparison::Differs(format!("also needs the claim `{claim}` in {method}role/{role}")));
    }

    let changed: Vec<_> = claim_names(&after).filter(|it| values(&before[*it]) != values(&after[*it])).collect();
    let text = match (changed.as_slice(), jobs.branch, before["ref"].as_str()) {
        ([], ..) => return Ok(Comparison::Same),
        (["ref"], Some(branch), Some(present)) => {
            let present = present.strip_prefix("refs/heads/").unwrap_or(present);
            format!("let `{name}` log in on the branch {branch}, in place of {present}")
        }
        _ => {
            let parts: Vec<_> = changed.iter().map(|claim| describe(claim, &before[*claim], &after[*claim])).collect();
            format!("let `{name}` log in only with {}", parts.join(" and "))
        }
    };
    let change = ClaimsChange { mount: Arc::clone(&login.mount), role: role.clone(), before, after };
    Ok(Comparison::Claims(Box::new(change), text))
}

fn describe(claim: &str, before: &Value, after: &Value) -> String {
    let earlier = if before.is_null() { "any".to_owned() } else { before.to_string() };
    format!("`{claim}` = {after} (so far {earlier})")
}

fn claim_names(claims: &Value) -> impl Iterator<Item = &str> {
    claims.as_object().into_iter().flat_map(serde_json::Map::keys).map(String::as_str)
}

/// The values that a bound claim admits, as JSON; `None` if the claim is not bound.
fn values(bound: &Value) -> Option<BTreeSet<String>> {
    match bound {
        Value::Null => None,
        Value::Array(all) => Some(all.iter().map(Value::to_string).collect()),
        one => Some(BTreeSet::from([one.to_string()])),
    }
}

/// Whether every job that meets the claims `other` also meets `claims`.
fn admits_all_of(claims: &Value, other: &Value) -> bool {
    claim_names(claims).all(|claim| {
        values(&claims[claim]).zip(values(&other[claim])).is_some_and(|(own, theirs)| theirs.is_subset(&own))
    })
}
