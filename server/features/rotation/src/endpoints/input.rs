//! Checks the requests about rotations.

use keyward_api::rotations::{BulkRotate, CanaryStep, FinalStep, ReportStep, RotationStep, StartRequest, Step};
use keyward_cedar::Action;
use keyward_core::authorization::secret::{Authorizer, VersionSelector};
use keyward_core::error::{Problem, Refusal};
use keyward_core::pipeline::context::Context;
use keyward_core::request::input::{check_purpose, invalid};
use keyward_model::SecretUri;
use keyward_model::secret_uri::Form;
use keyward_secrets::reference::Reference;
use keyward_wire::fields::Params;
use keyward_wire::json::{Kind, Raw};

use crate::Scope;
use crate::steps::{self, StepTerms};

/// The target that a request names.
pub enum Named {
    /// By its URI.
    Uri(SecretUri),
    /// By its path, with the mount.
    Path(String),
}

impl Named {
    /// Reads `uri` and `path`, of which at most one is given.
    pub(super) fn optional(uri: Option<&str>, path: Option<&str>) -> Result<Option<Self>, Refusal> {
        match (uri.map(|uri| SecretUri::parse(uri, Form::Secret)).transpose()?, path) {
            (Some(_), Some(_)) => Err(Refusal::Problem(Problem::DOUBLE_MOUNT_SOURCE)),
            (Some(uri), None) if uri.selector().is_some() => Err(invalid("the URI must not name a version here")),
            (Some(uri), None) => Ok(Some(Self::Uri(uri))),
            (None, path) => Ok(path.map(|path| Self::Path(path.to_owned()))),
        }
    }

    /// The key in its URI.
    pub(super) fn key(&self) -> Option<String> {
        if let Self::Uri(uri) = self { uri.stored_key() } else { None }
    }

    /// Finds the mount. The caller is not authorized yet.
    pub fn scope<'a>(&self, caller: Authorizer<'a>) -> Result<Scope<'a>, Refusal> {
        match self {
            Self::Uri(uri) => Scope::of_uri(caller, uri),
            Self::Path(path) => Scope::of_path(caller, path),
        }
    }
}

/// The body of any step.
pub(super) struct StepInput {
    uri: Option<String>,
    path: Option<String>,
    terms: StepTerms,
}

impl From<RotationStep> for StepInput {
    fn from(RotationStep { uri, path, reason, purpose }: RotationStep) -> Self {
        Self { uri, path, terms: StepTerms { reason, purpose, ..StepTerms::default() } }
    }
}

impl From<CanaryStep> for StepInput {
    fn from(CanaryStep { uri, path, reason, purpose, canary }: CanaryStep) -> Self {
        Self { uri, path, terms: StepTerms { reason, purpose, canary, ..StepTerms::default() } }
    }
}

impl From<ReportStep> for StepInput {
    fn from(ReportStep { uri, path, reason, purpose, ok, errors }: ReportStep) -> Self {
        let ok = ok.unwrap_or(0);
        let errors = errors.unwrap_or(0);
        Self { uri, path, terms: StepTerms { reason, purpose, ok, errors, ..StepTerms::default() } }
    }
}

impl From<FinalStep> for StepInput {
    fn from(FinalStep { uri, path, reason, purpose, force }: FinalStep) -> Self {
        Self { uri, path, terms: StepTerms { reason, purpose, force, ..StepTerms::default() } }
    }
}

/// The body of a request; null if it has none.
pub(super) fn body<'a>(context: &'a Context<'_>) -> Raw<'a> {
    context.params.body().map_or(Raw::NULL, |body| body.raw())
}

/// Checks the operation `rotate` of a batch, which was read from `operation`.
pub fn bulk(given: BulkRotate, operation: Raw<'_>) -> Result<(SecretUri, StartRequest), Refusal> {
    let without_uri = || invalid("the secret must be given by its URI, in `uri`");
    if given.uri.is_empty() {
        return Err(without_uri());
    }

    match start(given.into(), operation)? {
        (Named::Uri(uri), request) => Ok((uri, request)),
        (Named::Path(_), _) => Err(without_uri()),
    }
}

/// Checks a start that was read from `body`. The key in a URI becomes `keys`.
pub(super) fn start(mut request: StartRequest, body: Raw<'_>) -> Result<(Named, StartRequest), Refusal> {
    request.purpose = request.purpose.map(check_purpose).transpose()?;

    // A missing variable in a script must not turn into a generated value.
    if request.generator.is_none() && body.get("value").is_some_and(|value| value.kind() == Kind::Null) {
        return Err(invalid("`value` is null: give a value, or a `generator`"));
    }
    if body.get("value").is_some_and(|value| value.kind() == Kind::Number) {
        return Err(invalid("`value` must be a string or an object"));
    }

    let named = Named::optional(request.uri.as_deref(), request.path.as_deref())?;
    let named = named.ok_or_else(|| invalid("the secret must be given in `uri` or `path`"))?;
    if let Some(key) = named.key() {
        if !request.keys.is_empty() {
            return Err(invalid("name the keys either in `keys` or in the URI"));
        }
        request.keys.push(key);
    }

    crate::start::check(&request)?;
    Ok((named, request))
}

/// Checks the body of a step.
pub(super) fn step(context: &Context<'_>, step: Step, input: StepInput) -> Result<(Option<Named>, StepTerms), Refusal> {
    let StepInput { uri, path, terms: mut request } = input;
    request.purpose = request.purpose.map(check_purpose).transpose()?;
    steps::check(step, &request)?;
    if let (Step::Report, Some(uri), None) = (step, &uri, &path)
        && let Some(reference) = Reference::resolve(context.worker, context.request, uri, Action::Read)?
        && reference.version == VersionSelector::Current
    {
        let Reference { mount, path, .. } =
            reference.for_caller(context.worker, context.request, request.purpose.as_deref())?;
        let folder = mount.resources().map_or("", |resources| resources.folder(false));
        return Ok((Some(Named::Path(format!("{}{folder}{path}", mount.path))), request));
    }

    Ok((Named::optional(uri.as_deref(), path.as_deref())?, request))
}

/// The secret of a request that is rejected before its body is read.
pub(super) fn first_secret(params: &Params<'_>, action: &str) -> Option<(SecretUri, Action)> {
    let uri = params.body()?.get("uri")?.string()?;
    Some((SecretUri::parse(&uri, Form::Secret).ok()?, Action::named(action)?))
}
