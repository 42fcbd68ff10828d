//! Parsing and validation of bulk requests.

pub(super) mod edit;
pub(super) mod preview;

use keyward_api::bulk_operations::{BulkCopy, BulkMove, BulkOperation, BulkRequest, BulkSet};
use keyward_api::outcome::Accepted;
use keyward_api::projects::{ProjectLines, fit_one_request};
use keyward_api::rotations::StartRequest;
use keyward_api::variables::BulkErase;
use keyward_api::{Null, Nullable, SecretJson};
use keyward_cedar::Action;
use keyward_core::authorization::resources::require_kv;
use keyward_core::authorization::secret::{ReadMetadata, SecretOperation, VersionSelector};
use keyward_core::error::Refusal;
use keyward_core::request::input::{check_purpose, invalid, is_version, message};
use keyward_model::SecretUri;
use keyward_model::secret_uri::{Form, Selector};
use keyward_rotation::endpoints::input as rotations;
use keyward_wire::fields::Params;
use keyward_wire::json::{Kind, Object, Raw};
use serde::de::IgnoredAny;

use self::edit::{Edit, SecretName, Verb};
use self::preview::Preview;

/// Maximum operations per request.
const OPERATIONS_MAX: usize = 200;
/// Maximum variables that one request generates, copies, moves or undoes.
const SUPPLIED_VALUES_MAX: usize = 1000;
/// Maximum versions listed in one operation.
const VERSIONS_MAX: usize = 100;

/// A parsed bulk request.
pub(super) struct Batch {
    /// The operations, in order.
    pub(super) operations: Vec<Operation>,
    /// Whether to run the remaining operations when one is rejected or fails.
    pub(super) continue_on_error: bool,
    /// Whether to apply all operations or none.
    pub(super) atomic: bool,
    /// The harm that is accepted.
    pub(super) force: Accepted,
    /// True if no operation changes anything.
    pub(super) is_dry_run: bool,
    /// The projects that must still start afterwards.
    pub(super) projects: Vec<ProjectLines>,
    /// The declared purpose.
    pub(super) purpose: Option<String>,
}

/// One operation.
pub(super) enum Operation {
    /// Writes a new version, or one key of it.
    Set { uri: SecretUri, value: SecretJson, expected: Option<u64> },
    /// Changes some variables.
    Edit(Box<Edit>),
    /// Lists the changes of one variable, or of all.
    History { secret: SecretName, key: Option<String> },
    /// Lists the present variables.
    Names(SecretName),
    /// Compares the variables of two secrets.
    Diff(Box<[SecretName; 2]>),
    /// Destroys one value of a variable.
    Erase(Erase),
    /// Gives one key the value that it had in an earlier version.
    Rollback { uri: SecretUri, key: String, version: u64 },
    /// Soft-deletes the given versions, or the current one.
    Delete { uri: SecretUri, versions: Option<Vec<u64>> },
    /// Restores soft-deleted versions.
    Undelete { uri: SecretUri, versions: Vec<u64> },
    /// Permanently destroys versions.
    Destroy { uri: SecretUri, versions: Vec<u64> },
    /// Reads the metadata.
    ReadMetadata { uri: SecretUri },
    /// Starts a rotation.
    Rotate { uri: SecretUri, request: Box<StartRequest> },
    /// Copies or moves a secret.
    Copy(Copy),
    /// Tries out a request to a mount's own paths.
    Preview(Box<Preview>),
}

/// Parameters of an `erase`.
pub(super) struct Erase {
    /// The secret.
    pub(super) secret: SecretName,
    /// The variable.
    pub(super) key: String,
    /// A version that has the value.
    pub(super) version: Option<u64>,
    /// Whether nothing is written.
    pub(super) is_dry_run: bool,
}

/// Parameters of a copy or move.
pub(super) struct Copy {
    /// The source.
    pub(super) from: SecretUri,
    /// The destination.
    pub(super) to: SecretUri,
    /// The version of the source that becomes current.
    pub(super) version: VersionSelector,
    /// Whether to copy all other readable versions too.
    pub(super) all_versions: bool,
    /// Whether to copy the custom metadata too.
    pub(super) custom_metadata: bool,
    /// The version that the destination must have; 0 if it must not exist.
    pub(super) expected: Option<u64>,
    /// Whether to delete the source afterwards.
    pub(super) is_move: bool,
}

impl Batch {
    /// Parses a request body.
    ///
    /// # Errors
    /// The body is invalid. Errors in operations are reported by index.
    pub(super) fn read(body: Option<&Object<'_>>) -> Result<Self, Refusal> {
        const MESSAGE: &str = "`operations` must be a list of 1 to 200 objects with an `op`";
        let BulkRequest::<IgnoredAny> {
            operations: unread,
            continue_on_error,
            atomic,
            force,
            dry_run,
            projects,
            purpose,
        } = message(body, Null::Invalid)?;
        if !(1..=OPERATIONS_MAX).contains(&unread.len()) {
            return Err(invalid(MESSAGE));
        }

        let list: Vec<_> = body.and_then(|body| body.get("operations")).into_iter().flat_map(Raw::elements).collect();
        if list.len() != unread.len() || list.iter().any(|item| item.kind() != Kind::Object) {
            return Err(invalid(MESSAGE));
        }

        let mut operations = Vec::with_capacity(list.len());
        let mut errors = Vec::new();
        for (index, item) in list.into_iter().enumerate() {
            match Operation::read(item) {
                Ok(operation) => operations.push(operation),
                Err(refusal) => errors.push(refusal.for_item(index)),
            }
        }

        if let Some(first) = errors.first() {
            return Err(Refusal::Items(first.problem, errors));
        }

        let changed: Vec<_> = operations.iter().map(Operation::only_secret).collect();
        if !fit_one_request(&projects, &changed) {
            return Err(invalid(
                "there are at most 64 `projects`, with 1024 secrets in all, and 64 pairs of a project and an operation \
                 on one of its secrets; each has at most 16 mappings without a key",
            ));
        }

        let supplied = operations.iter().filter_map(Operation::edit).map(Edit::supplied_values);
        if supplied.sum::<usize>() > SUPPLIED_VALUES_MAX {
            return Err(invalid("a request generates, copies, moves or undoes at most 1000 variables"));
        }
        let purpose = purpose.map(check_purpose).transpose()?;
        Ok(Self { operations, continue_on_error, atomic, force, is_dry_run: dry_run, projects, purpose })
    }
}

/// The secret and the action of the first operation.
pub(super) fn first_secret(params: &Params<'_>) -> Option<(SecretUri, Action)> {
    let first = params.body()?.raw().get("operations")?.elements().next()?;
    Some(match Operation::read(first).ok()? {
        Operation::Set { uri, .. } | Operation::Rollback { uri, .. } => (uri, Action::Write),
        Operation::Edit(edit) => (edit.secret.uri?, Action::Write),
        Operation::History { secret, .. } | Operation::Names(secret) => (secret.uri?, ReadMetadata.action()),
        Operation::Diff(secrets) => (secrets[0].uri.clone()?, ReadMetadata.action()),
        Operation::Erase(erase) => (erase.secret.uri?, Action::Destroy),
        Operation::Delete { uri, .. } => (uri, Action::Delete),
        Operation::Undelete { uri, .. } => (uri, Action::Undelete),
        Operation::Destroy { uri, .. } => (uri, Action::Destroy),
        Operation::ReadMetadata { uri } => (uri, ReadMetadata.action()),
        Operation::Rotate { uri, .. } => (uri, Action::Rotate),
        Operation::Copy(copy) => (copy.from, Action::Read),
        Operation::Preview(preview) => (preview.secret.uri.clone()?, preview.change(false).1.action()),
    })
}

impl Operation {
    /// The operation's `op` name.
    pub(super) fn name(&self) -> &'static str {
        match self {
            Self::Set { .. } => "set",
            Self::Edit(_) => "edit",
            Self::History { .. } => "history",
            Self::Names(_) => "names",
            Self::Diff(_) => "diff",
            Self::Erase(_) => "erase",
            Self::Rollback { .. } => "rollback",
            Self::Delete { .. } => "delete",
            Self::Undelete { .. } => "undelete",
            Self::Destroy { .. } => "destroy",
            Self::ReadMetadata { .. } => "read_metadata",
            Self::Rotate { .. } => "rotate",
            Self::Copy(copy) if copy.is_move => "move",
            Self::Copy(_) => "copy",
            Self::Preview(_) => "preview",
        }
    }

    /// Returns true for the operations on variables and for a preview, whose work Vault's paths can do too.
    pub(super) fn stands_for_vault(&self) -> bool {
        matches!(
            self,
            Self::Edit(_) | Self::History { .. } | Self::Names(_) | Self::Diff(_) | Self::Erase(_) | Self::Preview(_)
        )
    }

    /// Returns true if the operation asks by itself that nothing be written.
    pub(super) fn is_dry_run(&self) -> bool {
        match self {
            Self::Edit(edit) => edit.is_dry_run,
            Self::Erase(erase) => erase.is_dry_run,
            Self::Preview(_) => true,
            _ => false,
        }
    }

    /// Its parameters, if it is an `edit`.
    pub(super) fn edit(&self) -> Option<&Edit> {
        if let Self::Edit(edit) = self { Some(edit) } else { None }
    }

    /// The path of the one secret that it changes, if the request gives it in the form that a project uses.
    fn only_secret(&self) -> Option<&str> {
        let changes_source = |verb: &Verb| matches!(verb, Verb::Move(source) if !source.is_same_secret);
        let secret = match self {
            Self::Edit(edit) if !edit.variables.values().any(|variable| changes_source(&variable.verb)) => &edit.secret,
            Self::Preview(preview) => &preview.secret,
            _ => return None,
        };
        secret.uri.is_none().then_some(secret.path.as_str())
    }

    fn read(item: Raw<'_>) -> Result<Self, Refusal> {
        const MESSAGE: &str = "`op` must be set, edit, history, names, diff, erase, delete, undelete, destroy, rotate, \
                               read_metadata, copy, move, rollback or preview";

        if item.get("op").and_then(Raw::string).ok_or_else(|| invalid(MESSAGE))? == "edit" {
            Edit::check_size(item)?;
        }
        let operation = BulkOperation::read(item.text());
        let operation = operation.map_err(|it| if it.field() == Some("op") { invalid(MESSAGE) } else { it.into() })?;

        Ok(match operation {
            BulkOperation::Set(item) => set(item)?,
            BulkOperation::Edit(item) => Self::Edit(Box::new(Edit::read(item)?)),
            BulkOperation::History(item) => Self::History { secret: SecretName::read(&item.uri)?, key: item.key },
            BulkOperation::Names(item) => Self::Names(SecretName::read(&item.uri)?),
            BulkOperation::Diff(item) => {
                Self::Diff(Box::new([SecretName::read(&item.uri)?, SecretName::read(&item.other)?]))
            }
            BulkOperation::Erase(BulkErase { uri, key, version, dry_run }) => {
                if version.is_some_and(|number| !is_version(number)) {
                    return Err(invalid("`version` must be the number of a version"));
                }
                Self::Erase(Erase { secret: SecretName::read(&uri)?, key, version, is_dry_run: dry_run })
            }
            BulkOperation::Rollback(item) => {
                let uri = uri(&item.uri)?;
                check_selector(&uri)?;
                let Some(key) = uri.stored_key().filter(|_| is_version(item.version)) else {
                    return Err(invalid("`rollback` needs a `uri` with `#key`, and the number of a `version`"));
                };
                Self::Rollback { uri, key, version: item.version }
            }
            BulkOperation::Delete(item) => {
                Self::Delete { versions: item.versions.map(versions).transpose()?, uri: whole_secret_uri(&item.uri)? }
            }
            BulkOperation::Undelete(item) => {
                Self::Undelete { uri: whole_secret_uri(&item.uri)?, versions: versions(item.versions)? }
            }
            BulkOperation::Destroy(item) => {
                Self::Destroy { uri: whole_secret_uri(&item.uri)?, versions: versions(item.versions)? }
            }
            BulkOperation::Preview(item) => Self::Preview(Box::new(Preview::read(item)?)),
            BulkOperation::ReadMetadata(item) => Self::ReadMetadata { uri: whole_secret_uri(&item.uri)? },
            BulkOperation::Copy(item) => Self::Copy(Copy::read(&item, false)?),
            BulkOperation::Move(BulkMove { from, to, custom_metadata, expected_version }) => {
                let copy = BulkCopy { from, to, all_versions: true, custom_metadata, expected_version };
                Self::Copy(Copy::read(&copy, true)?)
            }
            BulkOperation::Rotate(given) => {
                let (uri, mut request) = rotations::bulk(given, item)?;
                if request.value.is_none() && request.generator.is_none() {
                    return Err(invalid("`rotate` needs a `value` or a `generator`, which may be `{}`"));
                }
                request.auto_promote.get_or_insert(request.canary.is_none_or(|canary| !canary.enabled));
                Self::Rotate { uri, request: Box::new(request) }
            }
        })
    }
}

fn set(item: BulkSet) -> Result<Operation, Refusal> {
    const MESSAGE: &str =
        "`expected_version` must be given: the current version of the secret (0 if there is none), or null for any";

    let uri = uri(&item.uri)?;
    check_selector(&uri)?;
    let kind = crate::raw(&item.value).kind();
    let value = item.value;
    if uri.key().is_some() {
        if kind == Kind::Null {
            return Err(invalid("`value` must be the new value of the key that `uri` names"));
        }
        return Ok(Operation::Set { uri, value, expected: item.expected_version.get().copied() });
    }

    if !matches!(kind, Kind::String | Kind::Object) {
        return Err(invalid("`value` must be a string or an object"));
    }
    let Nullable::Present(expected) = item.expected_version else { return Err(invalid(MESSAGE)) };
    Ok(Operation::Set { uri, value, expected })
}

impl Copy {
    fn read(item: &BulkCopy, is_move: bool) -> Result<Self, Refusal> {
        let from = uri(&item.from)?;
        let to = whole_secret_uri(&item.to)?;
        if from.key().is_some() {
            return Err(invalid("`from` must name a whole secret: without `#`"));
        }

        let version = match (from.selector(), item.all_versions) {
            (None, _) => VersionSelector::Current,
            (Some(Selector::Version(number)), false) => VersionSelector::Number(u64::from(*number)),
            (Some(_), true) => return Err(invalid("`from` must not name a version when all versions are copied")),
            (Some(Selector::Alias(_)), _) => return Err(invalid("`from` must name a version by its number")),
        };
        if from.base() == to.base() {
            return Err(invalid("`from` and `to` are the same secret"));
        }

        Ok(Self {
            from,
            to,
            version,
            all_versions: item.all_versions,
            custom_metadata: item.custom_metadata.unwrap_or(is_move),
            expected: if let Nullable::Present(expected) = item.expected_version { expected } else { Some(0) },
            is_move,
        })
    }
}

fn uri(text: &str) -> Result<SecretUri, Refusal> {
    let uri = SecretUri::parse(text, Form::Secret)?;
    require_kv(&uri).map(|()| uri)
}

/// Parses a secret URI that must have no key or version.
fn whole_secret_uri(text: &str) -> Result<SecretUri, Refusal> {
    let uri = uri(text)?;
    check_selector(&uri)?;
    without_key(uri)
}

fn without_key(uri: SecretUri) -> Result<SecretUri, Refusal> {
    if uri.key().is_some() { Err(invalid("the URI must name a whole secret here: without `#`")) } else { Ok(uri) }
}

fn check_selector(uri: &SecretUri) -> Result<(), Refusal> {
    match uri.selector() {
        Some(_) => Err(invalid("the URI must not name a version here: use `versions` if the operation supports it")),
        None => Ok(()),
    }
}

fn versions(numbers: Vec<u64>) -> Result<Vec<u64>, Refusal> {
    let fits = (1..=VERSIONS_MAX).contains(&numbers.len()) && numbers.iter().copied().all(is_version);
    if fits { Ok(numbers) } else { Err(invalid("`versions` must be a list of 1 to 100 version numbers")) }
}
