//! Writes and patches policies.

use keyward_api::error::Code;
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::tables::policies;
use keyward_core::tables::policies::StoredPolicy;
use keyward_model::Timestamp;
use keyward_policy::{Capabilities, Operation};
use keyward_state::Draft;
use keyward_wire::response::ApiResponse;

use super::{PolicyApi, approval, lint, stored, text};

/// Maximum length of a policy name, in bytes.
pub(super) const NAME_BYTES_MAX: usize = 512;

/// The `cas` value that requires the policy not to exist.
const CAS_MUST_NOT_EXIST: i64 = -1;

/// Parameters of a policy write.
struct PolicyParams<'a> {
    name: &'a str,
    /// If set, omitted fields are unchanged; otherwise they are reset.
    patch: bool,
    text: Option<String>,
    /// Warnings about the text, which Vault lacks.
    lints: Vec<String>,
    /// The expected current version.
    cas: Option<i64>,
    cas_required: Option<bool>,
    expiry: Option<Expiry>,
    wildcards: Option<bool>,
    slashes: Option<bool>,
}

/// When the policy expires.
#[derive(Clone, Copy)]
enum Expiry {
    At(Timestamp),
    /// Seconds after the write.
    After(i64),
}

/// Writes the policy `name`, which the caller spelled `given`.
///
/// # Errors
/// Fails if the parameters are invalid, the check-and-set fails, or the change needs an approval.
pub(super) async fn write(
    context: &Context<'_>,
    api: PolicyApi,
    given: &str,
    name: &str,
) -> Result<ApiResponse, Refusal> {
    let mut warnings = Vec::new();
    let lower = given.to_lowercase();
    if given != lower {
        warnings.push(format!("policy name was converted to {lower}"));
    }
    let mut params = PolicyParams::read(context, api, name, &mut warnings)?;

    // A damaged row must not keep a policy from being replaced.
    if let Ok(Some(before)) = stored(context, name) {
        params.warn_of_resets(&before);
    }

    let response = |()| {
        let has_body = params.patch || !warnings.is_empty();
        let response = if has_body { ApiResponse::ok_empty() } else { ApiResponse::no_content() };
        Ok(response.and_warn(warnings.clone()).and_warn(params.lints.clone()))
    };

    let decide = |draft: &mut Draft<'_>| {
        let before = policies::get(draft, name)?;
        let policy = params.build(before.clone(), draft.now())?;
        let ttl_s = if let Some(Expiry::After(seconds)) = params.expiry { Some(seconds) } else { None };
        approval::gate(context, draft, before.as_ref(), Some(&policy), ttl_s)?;
        policies::put(draft, &policy)
    };
    context.write_with_response(decide, response).await
}

impl<'a> PolicyParams<'a> {
    /// Parses the parameters and runs the checks that do not depend on the stored version, in the API's order.
    fn read(context: &Context<'_>, api: PolicyApi, name: &'a str, warnings: &mut Vec<String>) -> Result<Self, Refusal> {
        let params = context.params;
        let patch = context.request.operation == Operation::Patch;
        let is_built_in = matches!(name, "root" | "response-wrapping");
        if name.is_empty() {
            return Err(Refusal::malformed("policy name must be provided in the URL"));
        }
        if patch && !is_built_in && stored(context, name)?.is_none() {
            return Err(not_found());
        }

        let mut given = params.string("policy")?;
        if api == PolicyApi::Legacy && given.as_ref().is_none_or(|text| text.is_empty()) {
            given = params.string("rules")?;
            warnings.push("'rules' is deprecated, please use 'policy' instead".into());
        }

        // A patch with `null` counts as empty text, and the text of `root` is empty.
        let keeps_text = patch && name != "root" && params.get("policy").is_none();
        if !keeps_text && given.as_ref().is_none_or(|text| text.is_empty()) {
            return Err(Refusal::malformed("'policy' parameter not supplied or empty"));
        }

        let expiry = match (params.time("expiration")?, params.duration("ttl")?) {
            (Some(_), Some(_)) => {
                return Err(Refusal::malformed("cannot supply both 'expiration' and 'ttl' for policies"));
            }
            (at, after) => at.map(Expiry::At).or(after.map(Expiry::After)),
        };

        let elapsed = match expiry {
            Some(Expiry::At(at)) => at <= context.worker.app.barrier.effective_now(),
            Some(Expiry::After(seconds)) => seconds <= 0,
            None => false,
        };
        if elapsed {
            return Err(Refusal::malformed("refusing to update policy as expiration time has already elapsed"));
        }

        let text = given.map(|given| text::decoded(&given)).transpose()?;
        let parsed = text.as_deref().map(keyward_policy::parse_strict).transpose();
        let parsed = parsed.map_err(|error| Refusal::malformed(error.to_string()))?.unwrap_or_default();
        let mut lints = lint::warnings(context, name, &parsed)?;
        if parsed.foreign.control_group {
            lints.push("Keyward has no control groups: requests that would need an approval are denied".into());
        }
        if parsed.foreign.mfa_methods {
            lints.push("a path with `mfa_methods` grants nothing here: write a rule with the condition `mfa`".into());
        }

        if is_built_in {
            return Err(Refusal::malformed(format!("cannot update \"{name}\" policy")));
        }

        // Nor can it be deleted: the baseline access of every token remains until the policy is rewritten.
        if name == "default" && expiry.is_some() {
            return Err(Refusal::malformed("cannot set an end for default policy"));
        }
        if name.len() > NAME_BYTES_MAX {
            return Err(Refusal::malformed(format!("a policy name must be at most {NAME_BYTES_MAX} bytes")));
        }

        let tables = context.worker.tables()?;
        if context.request.is_guarded() {
            let faults = lint::faults(&tables.mounts, &parsed, Capabilities::DENY);
            Refusal::unless_accepted(&context.request.accepted(), faults)?;
        }
        if let Some(text) = &text {
            tables.offer_policy(text.clone(), parsed);
        }

        Ok(Self {
            name,
            patch,
            text,
            lints,
            cas: params.int("cas")?,
            cas_required: params.bool("cas_required")?,
            expiry,
            wildcards: params.bool("allow_wildcards_in_identity_templates")?,
            slashes: params.bool("allow_slashes_in_identity_templates")?,
        })
    }

    /// As in OpenBao, a write resets the settings that it does not repeat.
    fn warn_of_resets(&mut self, before: &StoredPolicy) {
        if self.patch {
            return;
        }

        let name = self.name;
        if self.expiry.is_none()
            && let Some(end) = before.expires.map(|end| end.rfc3339())
        {
            self.lints.push(format!(
                "this write removed the policy's end date, so it never expires: to keep the date, run \
                 `keyward patch sys/policies/acl/{name} expiration={end}`"
            ));
        }

        for (setting, was_set, given) in [
            ("cas_required", before.cas_required, self.cas_required),
            ("allow_wildcards_in_identity_templates", before.allow_wildcards_in_templates, self.wildcards),
            ("allow_slashes_in_identity_templates", before.allow_slashes_in_templates, self.slashes),
        ] {
            if was_set && given.is_none() {
                self.lints.push(format!("this write turned off `{setting}`, because it does not repeat it"));
            }
        }
    }

    /// Returns the policy to store.
    fn build(&self, before: Option<StoredPolicy>, now: Timestamp) -> Result<StoredPolicy, Refusal> {
        if self.patch && before.is_none() {
            return Err(not_found());
        }
        self.check_cas(before.as_ref())?;

        let mut next = StoredPolicy::new(self.name, String::new(), now);
        if let Some(before) = before {
            next.version = before.version + 1;
            next.versioned = before.versioned;
            if self.patch {
                next = StoredPolicy { version: next.version, modified: now, ..before };
            }
        }

        if let Some(text) = &self.text {
            next.text.clone_from(text);
        }

        match self.expiry {
            Some(Expiry::At(at)) => next.expires = Some(at),
            Some(Expiry::After(seconds)) => next.expires = Some(now.plus_seconds(seconds)),
            None => {}
        }

        next.versioned |= self.cas.is_some();
        next.cas_required = self.cas_required.unwrap_or(next.cas_required);
        next.allow_wildcards_in_templates = self.wildcards.unwrap_or(next.allow_wildcards_in_templates);
        next.allow_slashes_in_templates = self.slashes.unwrap_or(next.allow_slashes_in_templates);
        Ok(next)
    }

    /// Checks `cas` against the stored version. A patch does not require `cas`.
    fn check_cas(&self, before: Option<&StoredPolicy>) -> Result<(), Refusal> {
        let required = self.cas_required == Some(true) || before.is_some_and(|before| before.cas_required);
        let version = before.map_or(0, |before| before.version);
        match self.cas {
            None if required && !self.patch => {
                Err(Refusal::malformed_as(Code::CAS_REQUIRED, "check-and-set parameter required for this call"))
            }
            Some(CAS_MUST_NOT_EXIST) if before.is_some() => {
                Err(Refusal::malformed_as(Code::POLICY_EXISTS, "check-and-set parameter set to -1 on existing entry"))
            }
            None | Some(CAS_MUST_NOT_EXIST) => Ok(()),
            Some(cas) if u64::try_from(cas) == Ok(version) => Ok(()),
            Some(_) => Err(Refusal::malformed_as(
                Code::CAS_MISMATCH,
                "check-and-set parameter did not match the current version",
            )),
        }
    }
}

fn not_found() -> Refusal {
    Refusal::malformed("policy not found")
}
