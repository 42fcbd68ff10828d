//! The closed set of audit event kinds.

macro_rules! kinds {
    ($($(#[$doc:meta])* $variant:ident = $name:literal,)*) => {
        /// The kind of an audit event. Names follow the audit schema; `TOKEN_…`, `WRAP_…` and `SYS_READ` are additions
        /// for operations specific to Vault clients. Policy and mount changes are `SYS_CONFIG`, distinguished by
        /// `change`.
        #[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
        pub enum EventKind {
            $($(#[$doc])* $variant,)*
        }

        impl EventKind {
            /// All kinds, in declaration order.
            pub const ALL: &[Self] = &[$(Self::$variant,)*];

            /// The kind's name in a record.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                }
            }

            /// The kind of this name; `None` for one that another release records.
            pub fn parse(name: &str) -> Option<Self> {
                match name {
                    $($name => Some(Self::$variant),)*
                    _ => None,
                }
            }
        }
    };
}

kinds! {
    /// A login succeeded.
    AuthSuccess = "AUTH_SUCCESS",
    /// A credential was rejected or missing.
    AuthFailure = "AUTH_FAILURE",
    /// A single-use value was used again.
    ReplayDetected = "REPLAY_DETECTED",
    /// A credential was presented by a sender other than the one it is bound to.
    BindingDrift = "BINDING_DRIFT",
    /// A write was repeated with the same idempotency key. The stored response was returned and nothing changed.
    RequestRepeated = "REQUEST_REPEATED",
    /// A request across tenants.
    TenantViolation = "TENANT_VIOLATION",
    /// A request line, path or body was malformed.
    UriRejected = "URI_REJECTED",
    /// An operation on a secret is about to run.
    SecretIntent = "SECRET_INTENT",
    /// A secret was read or used.
    SecretPermit = "SECRET_PERMIT",
    /// A read or use was denied.
    SecretDeny = "SECRET_DENY",
    /// A permitted operation on a secret failed.
    SecretError = "SECRET_ERROR",
    /// A secret was created.
    SecretCreated = "SECRET_CREATED",
    /// A version was written.
    VersionCreated = "VERSION_CREATED",
    /// An alias was moved to another version.
    AliasMoved = "ALIAS_MOVED",
    /// A version changed its status.
    VersionStatusChanged = "VERSION_STATUS_CHANGED",
    /// A secret or version was deleted (soft).
    SecretDeleted = "SECRET_DELETED",
    /// A soft deletion was undone.
    SecretUndeleted = "SECRET_UNDELETED",
    /// A version's key material was destroyed.
    VersionDestroyed = "VERSION_DESTROYED",
    /// Metadata was read.
    MetadataRead = "METADATA_READ",
    /// Metadata was changed.
    MetadataChanged = "METADATA_CHANGED",
    /// A secret was transferred to another team.
    OwnerChanged = "OWNER_CHANGED",
    /// Names were listed.
    Listed = "LISTED",
    /// A grant was issued.
    GrantIssued = "GRANT_ISSUED",
    /// A grant was used.
    GrantUsed = "GRANT_USED",
    /// A grant was revoked.
    GrantRevoked = "GRANT_REVOKED",
    /// A grant was suspended pending a new decision.
    GrantSuspended = "GRANT_SUSPENDED",
    /// A suspended grant was resumed.
    GrantResumed = "GRANT_RESUMED",
    /// A leased credential was issued.
    LeaseIssued = "LEASE_ISSUED",
    /// A lease was renewed.
    LeaseRenewed = "LEASE_RENEWED",
    /// A lease was revoked.
    LeaseRevoked = "LEASE_REVOKED",
    /// Revoking a lease failed.
    LeaseRevokeFailed = "LEASE_REVOKE_FAILED",
    /// A secret is about to be used in a request to another system.
    EgressIntent = "EGRESS_INTENT",
    /// The result of an outgoing request.
    EgressResult = "EGRESS_RESULT",
    /// The remote system echoed the secret in its response.
    EgressEcho = "EGRESS_ECHO",
    /// Emergency access was requested.
    BreakGlassRequested = "BREAK_GLASS_REQUESTED",
    /// Emergency access was approved.
    BreakGlassApproved = "BREAK_GLASS_APPROVED",
    /// Emergency access was rejected.
    BreakGlassRejected = "BREAK_GLASS_REJECTED",
    /// An emergency access request expired without approval.
    BreakGlassLapsed = "BREAK_GLASS_LAPSED",
    /// A secret was read using emergency access.
    BreakGlassRead = "BREAK_GLASS_READ",
    /// Emergency access ended.
    BreakGlassClosed = "BREAK_GLASS_CLOSED",
    /// Emergency access was reviewed by another person.
    BreakGlassReviewed = "BREAK_GLASS_REVIEWED",
    /// The review of an emergency access is overdue.
    BreakGlassOverdue = "BREAK_GLASS_OVERDUE",
    /// A draft of a policy was written or edited.
    PolicyDrafted = "POLICY_DRAFTED",
    /// A policy draft was submitted for approval.
    PolicySubmitted = "POLICY_SUBMITTED",
    /// A policy draft was approved.
    PolicyApproved = "POLICY_APPROVED",
    /// A policy draft was rejected.
    PolicyRejected = "POLICY_REJECTED",
    /// A policy draft was withdrawn by its author.
    PolicyWithdrawn = "POLICY_WITHDRAWN",
    /// An approved policy was returned to draft.
    PolicyReturned = "POLICY_RETURNED",
    /// A policy was activated.
    PolicyActivated = "POLICY_ACTIVATED",
    /// A policy was rolled back to its previous version.
    PolicyRolledBack = "POLICY_ROLLED_BACK",
    /// A change or an access was requested that needs an approval.
    ApprovalRequested = "APPROVAL_REQUESTED",
    /// A person approved such a request.
    ApprovalGiven = "APPROVAL_GIVEN",
    /// A person rejected it.
    ApprovalRejected = "APPROVAL_REJECTED",
    /// Its requester withdrew it.
    ApprovalWithdrawn = "APPROVAL_WITHDRAWN",
    /// It expired.
    ApprovalLapsed = "APPROVAL_LAPSED",
    /// A login passed its first factor, and needs a second one.
    MfaRequired = "MFA_REQUIRED",
    /// A second factor or recovery codes were set up.
    MfaEnrolled = "MFA_ENROLLED",
    /// A second factor was verified.
    MfaVerified = "MFA_VERIFIED",
    /// A second factor was removed.
    MfaRemoved = "MFA_REMOVED",
    /// The rotation of a secret began.
    RotationStarted = "ROTATION_STARTED",
    /// The new version is served to a subset of callers.
    RotationCanary = "ROTATION_CANARY",
    /// The new version is served to all callers.
    RotationPromoted = "ROTATION_PROMOTED",
    /// The old version is retired.
    RotationCompleted = "ROTATION_COMPLETED",
    /// The old version is in use again.
    RotationRolledBack = "ROTATION_ROLLED_BACK",
    /// The rotation was stopped.
    RotationAborted = "ROTATION_ABORTED",
    /// The rotation failed.
    RotationFailed = "ROTATION_FAILED",
    /// The policy decision point was unavailable.
    PdpUnavailable = "PDP_UNAVAILABLE",
    /// The secret's provider returned an error.
    ProviderError = "PROVIDER_ERROR",
    /// One operation of a bulk request.
    BulkItem = "BULK_ITEM",
    /// A bulk request. Each operation has its own record.
    Bulk = "BULK",
    /// A token was issued.
    TokenIssued = "TOKEN_ISSUED",
    /// A token's properties were looked up.
    TokenRead = "TOKEN_READ",
    /// A token was renewed.
    TokenRenewed = "TOKEN_RENEWED",
    /// A token was revoked, with its children.
    TokenRevoked = "TOKEN_REVOKED",
    /// A response was wrapped.
    WrapIssued = "WRAP_ISSUED",
    /// A wrapping token was looked up.
    WrapRead = "WRAP_READ",
    /// A wrapped response was unwrapped.
    WrapConsumed = "WRAP_CONSUMED",
    /// Audit references were resolved.
    AuditResolve = "AUDIT_RESOLVE",
    /// Records were exported.
    AuditExport = "AUDIT_EXPORT",
    /// An intent without an outcome was closed at startup.
    AuditGap = "AUDIT_GAP",
    /// A signed checkpoint of the stream.
    AuditCheckpoint = "AUDIT_CHECKPOINT",
    /// A count of the events omitted by sampling.
    AuditRollup = "AUDIT_ROLLUP",
    /// Retention removed the oldest records of a stream.
    AuditRetention = "AUDIT_RETENTION",
    /// The node started.
    SysStart = "SYS_START",
    /// The node was sealed.
    SysSeal = "SYS_SEAL",
    /// The node was unsealed, or an unseal share was submitted.
    SysUnseal = "SYS_UNSEAL",
    /// Mounts, policies, keyring or settings were changed; `change` says which.
    SysConfig = "SYS_CONFIG",
    /// Mounts, policies, keyring, status or settings were read.
    SysRead = "SYS_READ",
    /// Leadership changed.
    SysLeader = "SYS_LEADER",
    /// A transit key was used.
    KeyUsed = "KEY_USED",
    /// A transit key was created, rotated, configured, trimmed, imported, restored or deleted.
    KeyChanged = "KEY_CHANGED",
    /// The material of a transit key was exported or backed up.
    KeyExported = "KEY_EXPORTED",
}

impl EventKind {
    /// The steps of a secret's rotation.
    pub const ROTATION_STEPS: [Self; 7] = [
        Self::RotationStarted,
        Self::RotationCanary,
        Self::RotationPromoted,
        Self::RotationCompleted,
        Self::RotationRolledBack,
        Self::RotationAborted,
        Self::RotationFailed,
    ];
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn kinds_have_distinct_plain_names() {
        let names: BTreeSet<_> = EventKind::ALL.iter().map(|kind| kind.name()).collect();
        assert_eq!(names.len(), EventKind::ALL.len());
        assert!(names.iter().all(|name| name.bytes().all(|b| b.is_ascii_uppercase() || b == b'_')));
        assert!(EventKind::ALL.iter().all(|kind| EventKind::parse(kind.name()) == Some(*kind)));
    }

    #[test]
    fn every_step_of_a_rotation_is_listed() {
        let named = EventKind::ALL.iter().copied().filter(|kind| kind.name().starts_with("ROTATION_"));
        assert_eq!(named.collect::<Vec<_>>(), EventKind::ROTATION_STEPS);
    }
}
