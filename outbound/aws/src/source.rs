//! The choice of a source of credentials.

use serde::{Deserialize, Serialize};

/// The source of credentials that a configuration names.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SourceKind {
    /// The first source that is set up. Never the instance role.
    #[default]
    Auto,
    /// `AWS_ACCESS_KEY_ID` and `AWS_SECRET_ACCESS_KEY`.
    Environment,
    /// A shared credentials file.
    File,
    /// A role that is assumed with an OIDC token, as in IAM roles for service accounts.
    WebIdentity,
    /// The endpoint of EKS Pod Identity or of an ECS task.
    Container,
    /// The role of the EC2 instance.
    InstanceRole,
}
