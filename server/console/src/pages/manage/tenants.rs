//! Tenants and their invitations.

use keyward_api::routes::tenants::{
    CREATE_TENANT, DELETE_TENANT, GET_TENANTS, INVITE_TENANT, RESUME_TENANT, SUSPEND_TENANT, TUNE_TENANT,
};
use keyward_api::tenants::{Tenant, TenantChange};

use super::Kind;
use super::field::{Field, Input, OTHERS, display_as, member, pointer};
use super::form::{Form, Submission};
use crate::context::Context;
use crate::reply::{Outcome, Reply};
use crate::view::Link;

const LIMITS: &[Field] = &[
    limit(member!(TenantChange, rate_max), "Requests per second", pointer!(Tenant, limits.rate_max)),
    limit(member!(TenantChange, secrets_max), "Secrets", pointer!(Tenant, limits.secrets_max)),
    limit(member!(TenantChange, bytes_max), "Stored bytes", pointer!(Tenant, limits.bytes_max)),
    limit(member!(TenantChange, tokens_max), "Tokens", pointer!(Tenant, limits.tokens_max)),
    OTHERS,
];
const INVITED: &str = "Send this invitation to the administrator of {name}. It opens once, and is not shown again.";

pub(super) const KINDS: &[Kind] = &[Kind {
    id: "tenant",
    title: "Tenants",
    folder: GET_TENANTS.declaration.path,
    columns: &[
        ("Status", pointer!(Tenant, status)),
        ("Secrets", pointer!(Tenant, usage.secrets)),
        ("Tokens", pointer!(Tenant, usage.tokens)),
    ],
    tab: "tenants",
    list: |_| Link::to("tenants"),
    forms: &[
        Form {
            label: "New tenant",
            path: CREATE_TENANT.declaration.path,
            advice: "A tenant has its own secrets, policies and logins. Without limits, it can use up the cluster.",
            fields: LIMITS,
            done: INVITED,
            command: "tenant create {name}",
            handler: Some(|context, submission| Box::pin(invite(context, submission))),
            ..Form::NEW
        },
        Form { label: "Edit limits", path: TUNE_TENANT.declaration.path, fields: LIMITS, ..Form::EDIT },
        Form {
            id: "invite",
            label: "Invite again",
            path: INVITE_TENANT.declaration.path,
            advice: "This ends the earlier invitation and all tokens of the tenant. It is refused once the tenant has data.",
            done: INVITED,
            handler: Some(|context, submission| Box::pin(invite(context, submission))),
            ..Form::ACTION
        },
        Form {
            id: "resume",
            label: "Resume",
            path: RESUME_TENANT.declaration.path,
            advice: "The requests of a suspended tenant are accepted again.",
            done: "{name} is active.",
            ..Form::ACTION
        },
        Form {
            id: "suspend",
            label: "Suspend",
            path: SUSPEND_TENANT.declaration.path,
            advice: "All requests of the tenant are refused until you resume it. No data is lost.",
            done: "{name} is suspended.",
            ..Form::ACTION
        },
        Form {
            path: DELETE_TENANT.declaration.path,
            advice: "This destroys the tenant's secrets, database accounts and key. It cannot be cancelled.",
            is_destructive: true,
            done: "The deletion of {name} has begun.",
            ..Form::DELETE
        },
    ],
    ..Kind::DEFAULT
}];

const fn limit(name: &'static str, label: &'static str, pointer: &'static str) -> Field {
    Field::new(name, label, Input::Number).stored_at(pointer).hint("Empty or 0 for no limit.")
}

async fn invite(context: &Context, submission: Submission) -> Outcome {
    let response = submission.send(context).await?;
    let mut receipt = submission.receipt(&response);
    let tenant: Tenant = keyward_api::parse(&response["data"])?;
    if let Some(admin) = tenant.admin {
        receipt.notice = format!("{} It is valid for {}.", receipt.notice, display_as("ttl", &admin.ttl.into()));
        receipt.wrapping_token = Some(admin.token);
    }
    Reply::fragment(&receipt)
}
