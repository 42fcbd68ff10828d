//! The routes of rules, and the check of an ACL policy.

use crate::explanations::{Explanation, WhoCanPage};
use crate::policies::{
    AclLintRequest, AclWarnings, Draft, DraftRequest, Drafts, PolicyChangeRequest, ValidatedDraft, Validation,
};
use crate::policy_steps::{
    ActivatedVersion, ActivationRequest, DraftApprovalRequest, DraftRejectionRequest, PolicyRollbackRequest,
    ReplayRequest, SubmissionRequest,
};
use crate::policy_versions::{
    ActivePolicies, PolicyDocument, PolicyVersionDetail, PolicyVersionPage, PolicyVersionQuery,
};
use crate::questions::{ExplainRequest, WhoCanRequest};
use crate::replay::Replay;
use crate::route::{Parameter, Route};

const DRAFT_ID: Parameter = Parameter::text("draftId", "`pd_…`");
const ACTIVE_VERSION: Parameter =
    Parameter::text("If-Match", "The version that must be active, in quotes: `\"pv_4\"`.");

routes! {
    tag = "policies", "Rules: their documents, drafts and versions, and explanations of decisions.";
    responses = [
        crate::explanations::AclExplanation,
        crate::explanations::AclMatch,
        crate::explanations::DeterminingRule,
        crate::explanations::FailedClause,
        crate::explanations::MissingEntry,
        crate::explanations::NearMiss,
        crate::explanations::PermittedSubject,
        crate::explanations::RemoteRefusal,
        crate::explanations::SkippedRule,
        crate::policies::Diagnostic,
        crate::policies::DraftRejection,
        crate::policies::Effect,
        crate::policies::Effects,
        crate::policies::Reading,
        crate::policy_versions::ActiveDocument,
        crate::policy_versions::ChangedDocument,
        crate::policy_versions::ListedPolicyVersion,
        crate::policy_versions::PolicyText,
        crate::policy_versions::PolicyVersion,
        ActivePolicies,
        Draft,
        Drafts,
        Explanation,
        PolicyDocument,
        PolicyVersionDetail,
        PolicyVersionPage,
        Validation,
        WhoCanPage,
    ];

    /// Shows the active version and its documents.
    pub const GET_ACTIVE_POLICIES: Route<(), ActivePolicies> = Route::get("policies/active")
        .response_headers(&[Parameter::text("ETag", "The version, in quotes.")])
        .returns("The active rules");

    /// Shows an active document.
    pub const GET_POLICY_DOCUMENT: Route<(), PolicyDocument, 1> = Route::get("policies/documents/*")
        .wildcards(&[Parameter::text("documentName", "The name of the document.")])
        .returns("The document");

    /// Lists versions, the newest first.
    pub const LIST_POLICY_VERSIONS: Route<PolicyVersionQuery, PolicyVersionPage> =
        Route::get("policies/versions").returns("A page");

    /// Shows a version with the texts that it changed.
    pub const GET_POLICY_VERSION: Route<(), PolicyVersionDetail, 1> = Route::get("policies/versions/*")
        .wildcards(&[Parameter::text("policyVersion", "`pv_…`")])
        .returns("The version");

    /// Checks a change without storing it.
    pub const VALIDATE_POLICIES: Route<PolicyChangeRequest, Validation> =
        Route::ask("policies/validate").returns("The result, also of an invalid change");

    /// Explains an earlier denial, or the decision that a request would get.
    pub const EXPLAIN_DECISION: Route<ExplainRequest, Explanation> =
        Route::ask("policies/explain").returns("The explanation");

    /// Lists the subjects that may take an action on a secret.
    pub const WHO_CAN: Route<WhoCanRequest, WhoCanPage> = Route::ask("policies/who-can").returns("A page");

    /// Lists the drafts that have not ended, the oldest first.
    pub const LIST_DRAFTS: Route<(), Drafts> = Route::get("policies/drafts").returns("The drafts");

    /// Stores a change as a draft.
    pub const CREATE_DRAFT: Route<DraftRequest, ValidatedDraft> =
        Route::post("policies/drafts").headers(&[ACTIVE_VERSION]).status(201).returns("The draft");

    /// Shows a draft.
    pub const GET_DRAFT: Route<(), Draft, 1> =
        Route::get("policies/drafts/*").wildcards(&[DRAFT_ID]).returns("The draft");

    /// Replaces the content of a draft, and bases it on the active version.
    pub const EDIT_DRAFT: Route<DraftRequest, ValidatedDraft, 1> =
        Route::put("policies/drafts/*").wildcards(&[DRAFT_ID]).headers(&[ACTIVE_VERSION]).returns("The draft");

    /// Decides the requests of the last days again under a draft.
    pub const SIMULATE_DRAFT: Route<ReplayRequest, Replay, 1> = Route::ask("policies/drafts/*/simulate")
        .wildcards(&[DRAFT_ID])
        .optional_body()
        .returns("The decisions that change");

    /// Submits a draft for approval.
    pub const SUBMIT_DRAFT: Route<SubmissionRequest, Draft, 1> = Route::post("policies/drafts/*/submit")
        .wildcards(&[DRAFT_ID])
        .headers(&[ACTIVE_VERSION])
        .optional_body()
        .returns("The draft");

    /// Approves a draft.
    pub const APPROVE_DRAFT: Route<DraftApprovalRequest, Draft, 1> =
        Route::post("policies/drafts/*/approve").wildcards(&[DRAFT_ID]).returns("The draft");

    /// Rejects a draft.
    pub const REJECT_DRAFT: Route<DraftRejectionRequest, Draft, 1> =
        Route::post("policies/drafts/*/reject").wildcards(&[DRAFT_ID]).returns("The draft");

    /// Withdraws a draft.
    pub const WITHDRAW_DRAFT: Route<(), (), 1> =
        Route::post("policies/drafts/*/withdraw").wildcards(&[DRAFT_ID]).returns("Withdrawn");

    /// Records what a draft would refuse, while the active rules decide.
    pub const START_SHADOW: Route<(), (), 1> =
        Route::post("policies/drafts/*/shadow").wildcards(&[DRAFT_ID]).returns("The draft is in shadow mode");

    /// Ends the shadow mode of a draft.
    pub const END_SHADOW: Route<(), (), 1> =
        Route::delete("policies/drafts/*/shadow").wildcards(&[DRAFT_ID]).returns("The draft is not in shadow mode");

    /// Makes a draft the active version.
    pub const ACTIVATE_DRAFT: Route<ActivationRequest, ActivatedVersion, 1> = Route::post("policies/drafts/*/activate")
        .wildcards(&[DRAFT_ID])
        .headers(&[ACTIVE_VERSION])
        .optional_body()
        .returns("The active version");

    /// Restores the rules of an earlier version as a new one. Access entries stay as they are.
    pub const ROLL_BACK_POLICIES: Route<PolicyRollbackRequest, ActivatedVersion> =
        Route::post("policies/rollback").headers(&[ACTIVE_VERSION]).optional_body().returns("The active version");

    /// Returns the warnings that a write of an ACL policy would get, to a caller who may write it.
    pub const LINT_ACL_POLICY: Route<AclLintRequest, AclWarnings, 1> = Route::ask("sys/policies/lint/**")
        .wildcards(&[Parameter::text("name", "The name of the ACL policy.")])
        .returns("The warnings");
}
