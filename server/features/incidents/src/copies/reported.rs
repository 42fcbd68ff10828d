//! Finds the variables that somebody reports as leaked, by their name or by their value.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use keyward_api::error::Code;
use keyward_api::incidents::{Kind, Row, named};
use keyward_core::authorization::secret::Authorizer;
use keyward_core::error::Refusal;
use keyward_model::text::without_mark;
use keyward_model::{Id, SecretBytes};
use keyward_reports::{Inquiry, SeenKeys, ValueState};
use keyward_rotation::Scope;
use keyward_secrets::store::Fetched;
use keyward_secrets::store::credentials::Classifier;
use keyward_secrets::store::leaked::{Availability as Status, Contents, Fingerprints, TextSearch};
use keyward_secrets::store::sweep::{Sweep, Viewer};
use serde::de::IgnoredAny;

use super::roles;
use crate::logins;
use crate::record::{Record, encode};
use crate::run::Run;
use crate::secrets::{ExposedVersion, check_enforcement};

/// The most secrets in which a leaked text may be found. One command stores them all.
const REPORTED_MAX: usize = 1000;
/// A longer word of only letters may be a password.
const WORD_BYTES_MAX: usize = 16;

/// The leaked keys, by path and by the newest version with their credentials.
pub(super) type LeakedKeys = BTreeMap<(String, Option<u64>), Vec<String>>;

/// Makes `typed`, which is a path or `PATH#KEY`, the target of a new record.
pub(crate) async fn by_name(
    run: &Run<'_>,
    record: &mut Record,
    typed: &str,
    version: Option<u64>,
    disables: bool,
) -> Result<(), Refusal> {
    // A path may itself have a `#`.
    let (path, key) = match typed.rsplit_once('#') {
        Some((path, key)) if !exists(run, typed).await? => (path, Some(key)),
        _ => (typed, None),
    };
    let unknown = Refusal::malformed("there is no secret at this path whose metadata this token may list and read");
    let (path, state) = locate(run, path).await?.ok_or(unknown)?;

    let mut number = state.current;
    if key.is_some() || version.is_some() {
        let contents = contents(run, &path).await?;
        number = select(&contents, key, version)?;

        // Without its only variable, a secret would be served as empty, and programs would not notice the leak.
        let current = contents.versions.iter().find(|it| it.number() == state.current);
        let has_others = current.is_some_and(|it| it.variables(&Classifier::default()).len() > 1);
        record.progress.disables_key = disables && (has_others || number != state.current);
    }
    if disables {
        let unsupported = Refusal::malformed(
            "only a KV version 2 secret that this server stores can be disabled as a whole: name one of its variables \
             as `PATH#KEY`, or leave out `disable`",
        );
        // A secret in another store has no id, and the removal of a key needs none.
        let id = if record.progress.disables_key { state.id.or(Some(Id::ZERO)) } else { state.id };
        record.progress.disable = Some(id.zip(number).ok_or(unsupported)?);
    }

    let status = if state.current.is_some() { Status::Current } else { Status::Unknown };
    let mut secret = ExposedVersion::new(path.clone(), number, state.owner, status);
    secret.keys = key.map(SeenKeys::only).unwrap_or_default();

    record.lists.secrets.push(secret);
    record.progress.is_version_assumed = version.is_none();
    record.summary.kind = Kind::Secret;
    record.summary.target = path;
    record.summary.key = key.map(str::to_owned);
    Ok(())
}

/// Lists the variables and static roles whose credentials are in `text`. The first is the target.
pub(crate) async fn by_value(run: &Run<'_>, record: &mut Record, leaked: &str) -> Result<(), Refusal> {
    check_enforcement(run)?;
    let request = run.caller.request();
    let audit = run.caller.audit(run.worker, &request);
    let caller = run.caller.authorizer(run.worker, &request, &audit);

    let leaked = without_mark(leaked);
    let text = TextSearch::of_leak(leaked);
    let mut parts = BTreeSet::new();
    let (mut variables, sweep) = Box::pin(variables_in(caller, &text, &mut parts)).await?;
    if let Some(progress) = super::progress(&sweep) {
        return Err(Refusal::malformed_as(Code::SEARCH_GOES_ON, progress));
    }
    let has_all_roles = Box::pin(roles::find_in(caller, &text, &mut variables, &mut parts)).await?;
    let is_whole = sweep.is_whole() && has_all_roles;
    Box::pin(logins::find(run.worker, &text, record)).await?;

    let Some(((target, _), keys)) = variables.first_key_value() else {
        let open = logins::rows(run, record)?.into_iter().filter(Row::is_open);
        let steps: Vec<_> = open.map(|row| format!("the text has {}, {}", row.title, row.detail)).collect();
        if !steps.is_empty() {
            return Err(Refusal::malformed(steps.join("; ")));
        }
        let rest = if is_whole && !sweep.has_guarded { "" } else { ", but it could not read all secrets" };
        return Err(Refusal::malformed(format!(
            "no credential of a KV secret or static database role that this token may read is in this text{rest}; \
             the passwords and keys of leases are not compared"
        )));
    };
    if variables.len() > REPORTED_MAX {
        return Err(Refusal::malformed(format!("more than {REPORTED_MAX} secrets have it: name one as `PATH#KEY`")));
    }
    record.summary.kind = Kind::Secret;
    record.summary.target.clone_from(target);
    record.summary.key = keys.first().filter(|_| keys.len() == 1).cloned();
    record.progress.is_text_partly_compared = !is_whole;
    record.progress.unrecognised_lines = unrecognised_lines(leaked, &parts, &Classifier::load(run.worker)?)?;

    for ((path, number), keys) in variables {
        let mut secret = ExposedVersion::new(path, number, None, Status::Unknown);
        // A role has no variables, and is exposed as a whole.
        if !keys.is_empty() {
            secret.keys = SeenKeys::of(keys.iter().map(String::as_str));
        }
        record.lists.secrets.push(secret);
    }
    Ok(())
}

/// The numbers of the lines that may have more than settings and the credentials with these `parts`.
fn unrecognised_lines(text: &str, parts: &BTreeSet<u64>, classifier: &Classifier) -> Result<String, Refusal> {
    let is_recognised = |name: &str, value: &str| {
        let json = SecretBytes::new(encode(&BTreeMap::from([(name, value.trim().trim_matches(['"', '\'']))]))?);
        Ok::<_, Refusal>(Fingerprints::of(json.expose(), classifier).all.is_subset(parts))
    };
    let is_object = text.trim().starts_with('{') && serde_json::from_str::<IgnoredAny>(text).is_ok();
    let is_whole_object = is_object && Fingerprints::of(text.trim().as_bytes(), classifier).all.is_subset(parts);
    if is_whole_object || is_recognised("password", text)? {
        return Ok(String::new());
    }

    let is_name = |name: &str| name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte));
    let mut numbers = Vec::new();
    for (index, line) in text.lines().map(without_comment).enumerate().filter(|(_, line)| !line.is_empty()) {
        // A bare value can end with the padding of Base64.
        let assignment = line.trim_start_matches("export ").split_once('=');
        let assignment = assignment.filter(|(name, value)| is_name(name) && !value.trim_matches('=').is_empty());
        let (name, value) = assignment.unwrap_or(("password", line));
        if !is_recognised(name, value)? {
            numbers.push(index + 1);
        }
    }
    Ok(named(numbers.iter().map(ToString::to_string)))
}

/// Only a comment of ordinary words is left out, since people keep former keys in comments.
fn without_comment(line: &str) -> &str {
    let line = line.trim();
    let split = line.strip_prefix('#').map(|comment| ("", comment)).or_else(|| line.split_once(" #"));
    let is_word = |word: &str| {
        word.len() < WORD_BYTES_MAX && word.trim_end_matches(['.', ',', ':']).chars().all(char::is_alphabetic)
    };
    split.filter(|(_, comment)| comment.split_whitespace().all(is_word)).map_or(line, |(rest, _)| rest.trim_end())
}

/// Adds the digests of the credentials that it finds to `parts`.
async fn variables_in(
    caller: Authorizer<'_>,
    text: &TextSearch,
    parts: &mut BTreeSet<u64>,
) -> Result<(LeakedKeys, Sweep), Refusal> {
    let classifier = Classifier::load(caller.worker())?;
    let mut variables = LeakedKeys::new();
    let mut visit = |path: &str, contents: &Contents| {
        let found = contents.find(&|_| false, text, &classifier);
        if contents.is_sample {
            return !found.is_empty();
        }

        let mut known = HashSet::new();
        for (content, keys) in found.into_iter().rev() {
            parts.extend(keys.values().flatten());
            for (key, _) in keys.into_iter().filter(|it| known.insert(it.clone())) {
                variables.entry((path.to_owned(), content.number())).or_default().push(key);
            }
        }
        !known.is_empty()
    };

    let mut sweep = Sweep::default();
    sweep.all(Viewer::Caller(caller), text, None, &mut visit).await?;
    Ok((variables, sweep))
}

/// The version that has leaked. If the key was just removed, that is the last one with it.
fn select(contents: &Contents, key: Option<&str>, version: Option<u64>) -> Result<Option<u64>, Refusal> {
    let Some(newest) = contents.versions.last() else {
        return Err(Refusal::malformed(
            "a key or a version needs a KV secret that this token may read: name only the path",
        ));
    };
    if version > newest.number() {
        return Err(Refusal::malformed("the secret has no such version"));
    }

    // For an erased version, the stored ones tell whether the key is misspelled.
    let is_stored = version.is_some() && contents.versions.iter().any(|it| it.number() == version);
    let candidates = contents.versions.iter().filter(|it| !is_stored || it.number() == version);
    let with_key = candidates.filter(|it| key.is_none_or(|key| it.variables(&Classifier::default()).contains_key(key)));
    match with_key.max_by_key(|it| (it.status == Status::Current, it.number())) {
        Some(found) => Ok(version.or(found.number())),
        None => Err(Refusal::malformed(format!("the secret has no key `{}`", key.unwrap_or_default()))),
    }
}

async fn exists(run: &Run<'_>, typed: &str) -> Result<bool, Refusal> {
    let Some((path, state)) = locate(run, typed).await? else { return Ok(false) };
    Ok(state.current.is_some() || !contents(run, &path).await?.versions.is_empty())
}

/// Local policies decide, so that a version can be disabled while the remote decision point is down.
async fn locate(run: &Run<'_>, typed: &str) -> Result<Option<(String, ValueState)>, Refusal> {
    let request = run.caller.local_request();
    let audit = run.caller.audit(run.worker, &request);
    let caller = run.caller.authorizer(run.worker, &request, &audit);
    let Ok(scope) = Scope::of_path(caller, typed.trim_start_matches('/')) else { return Ok(None) };

    let path = scope.typed_path();
    let mut inquiry = Inquiry::new(caller, None)?;
    if inquiry.sees(&path)? {
        inquiry.include(&Fetched::one(run.worker, &scope.mount, &scope.path).await);
    }
    let state = inquiry.state(&path, (0, run.now()), &SeenKeys::default())?;
    Ok(state.filter(|it| it.current.is_some() || it.status == Status::Unknown).map(|state| (path, state)))
}

/// It has no versions if the caller may not read them.
pub(crate) async fn contents(run: &Run<'_>, path: &str) -> Result<Contents, Refusal> {
    check_enforcement(run)?;
    let request = run.caller.request();
    let audit = run.caller.audit(run.worker, &request);
    let caller = run.caller.authorizer(run.worker, &request, &audit);

    let mut sweep = Sweep::default();
    let mut all = sweep.examine(Viewer::Caller(caller), &[path.to_owned()]).await?;
    if let Some(gap) = sweep.unexamined.gaps(caller)?.first() {
        return Err(Refusal::unavailable(gap));
    }
    Ok(all.pop().flatten().unwrap_or_default())
}
