//! Orders. Each has authorizations of its own, so every certificate needs a new proof.

use std::net::IpAddr;

use keyward_core::error::Refusal;
use keyward_core::rows::folder::Folder;
use keyward_core::runtime::worker::Worker;
use keyward_model::Id;
use keyward_state::Draft;
use keyward_wire::response::ApiResponse;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::account::{Account, UNUSED_S};
use super::budget::{self, COMMAND_BYTES};
use super::challenge::{self, Authorization, Status};
use super::directory::Directory;
use super::problem::{Failure, Outcome};
use super::{DAY_S, expiry, located};
use crate::chain::Chain;
use crate::x509::{Names, format_time};
use crate::{bundle, issuance};

/// By [`Order::path`].
pub(super) const ORDERS: Folder<Order> = Folder::TOP;

const IDENTIFIERS_MAX: usize = 100;
/// The orders in the list of one account.
const LISTED_MAX: usize = 1000;

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Order {
    pub(super) id: String,
    pub(super) expires_s: i64,
    pub(super) authorizations: Vec<Authorization>,
    pub(super) certificate: Option<OrderCertificate>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct OrderCertificate {
    pub(super) serial: Vec<u8>,
    pub(super) issuer: Id,
    pub(super) not_after_s: i64,
}

impl Order {
    pub(super) fn folder(account: &Account) -> String {
        format!("acme/orders/{}", account.id)
    }

    pub(super) fn path(account: &Account, id: &str) -> String {
        format!("{}/{id}", Self::folder(account))
    }

    pub(super) fn find(directory: &Directory<'_>, account: &Account, id: &str) -> Outcome<Self> {
        ORDERS.find(directory.worker, directory.mount, &Self::path(account, id))?.ok_or_else(unknown)
    }

    pub(super) fn get(directory: &Directory<'_>, draft: &mut Draft<'_>, account: &Account, id: &str) -> Outcome<Self> {
        ORDERS.get(draft, directory.mount, &Self::path(account, id))?.ok_or_else(unknown)
    }

    pub(super) fn put(&self, directory: &Directory<'_>, draft: &mut Draft<'_>, account: &Account) -> Outcome<()> {
        Ok(ORDERS.put(draft, directory.mount, &Self::path(account, &self.id), self)?)
    }

    /// Up to [`LISTED_MAX`] of an account's orders.
    pub(super) fn of_account(worker: &Worker, mount: Id, account: &Account) -> Result<Vec<Self>, Refusal> {
        expiry::page(worker, mount, &Self::folder(account), &mut None, LISTED_MAX)
    }

    pub(super) fn status(&self, now_s: i64) -> &'static str {
        let has = |status: Status| self.authorizations.iter().any(|one| one.status == status);
        if self.certificate.is_some() {
            "valid"
        } else if now_s >= self.expires_s || has(Status::Invalid) || has(Status::Deactivated) {
            "invalid"
        } else if has(Status::Pending) {
            "pending"
        } else {
            "ready"
        }
    }

    pub(super) fn kept_until_s(&self) -> i64 {
        self.certificate.as_ref().map_or(0, |issued| issued.not_after_s).max(self.expires_s)
    }

    pub(super) fn identifiers(&self) -> Vec<&str> {
        self.authorizations.iter().map(|one| one.name.as_str()).collect()
    }

    pub(super) fn names(&self) -> Names {
        let mut names = Names::default();
        for name in self.identifiers() {
            match name.parse() {
                Ok(ip) => names.ips.push(ip),
                Err(_) => names.dns.push(name.to_owned()),
            }
        }
        names
    }

    /// About the size of its row.
    pub(super) fn bytes(&self) -> usize {
        self.authorizations.iter().map(|one| one.name.len() + 192).sum()
    }

    pub(super) fn response(&self, directory: &Directory<'_>, status: u16) -> ApiResponse {
        let base = &directory.url;
        let id = &self.id;
        let url = format!("{base}order/{id}");
        let authorizations = (0..self.authorizations.len()).map(|at| format!("{base}authorization/{id}-{at}"));

        let mut body = json!({
            "status": self.status(directory.now_s),
            "expires": format_time(self.expires_s),
            "identifiers": self.identifiers().into_iter().map(identifier).collect::<Value>(),
            "authorizations": authorizations.collect::<Value>(),
            "finalize": format!("{url}/finalize"),
        });
        if self.certificate.is_some() {
            body["certificate"] = format!("{url}/cert").into();
        }
        located(status, &body, &url)
    }
}

pub(super) async fn create(directory: &Directory<'_>, signer: &Account, payload: &Value) -> Outcome {
    if ["notBefore", "notAfter"].iter().any(|name| payload[*name].as_str().is_some_and(|time| !time.is_empty())) {
        return Err(Failure::malformed("notBefore and notAfter are not supported: the role sets the lifetime"));
    }

    let entropy = directory.worker.app.barrier.entropy();
    let authorizations =
        parse_identifiers(payload)?.into_iter().map(|name| Authorization::new(name, entropy)).collect();
    let order =
        Order { id: directory.random_id(), expires_s: directory.now_s + DAY_S, authorizations, certificate: None };
    issuance::limits::check_names(&directory.role, None, &order.names())
        .map_err(|why| Failure::new(400, "rejectedIdentifier", why))?;

    // An ACME client sees no warning.
    if let Some(issuer) = directory.authority.issuer_by_id(directory.issuer) {
        let chain = Chain::of(directory.worker, directory.mount, &directory.authority, issuer)?;
        if let Some(link) = chain.path.iter().find(|link| !link.certificate.may_sign_certificates()) {
            return Err(Failure::misconfigured(bundle::missing_key_usage(&link.certificate)));
        }
    }

    // The commands of the challenges are paid here, so that no call is made whose result could not be stored.
    let bytes = order.bytes() + order.authorizations.len() * 2 * COMMAND_BYTES;
    let mut decide = |draft: &mut Draft<'_>| {
        let mut account = signer.reload(directory, draft)?;
        account.kept_until_s = account.kept_until_s.max(directory.now_s + UNUSED_S);
        budget::charge(directory, draft, &mut account, bytes, order.expires_s)?;
        order.put(directory, draft, signer)
    };
    directory.write(("order", &signer.id, &order.id), &mut decide).await?;
    Ok(order.response(directory, 201))
}

pub(super) async fn read(directory: &Directory<'_>, signer: &Account, id: &str) -> Outcome {
    let mut order = Order::find(directory, signer, id)?;
    if let Some(at) = order.authorizations.iter().position(|one| one.is_due(directory.now_s)) {
        challenge::validate(directory, signer, &mut order, at).await?;
    }
    Ok(order.response(directory, 200))
}

pub(super) fn list(directory: &Directory<'_>, signer: &Account) -> Outcome {
    let mut orders = Order::of_account(directory.worker, directory.mount, signer)?;
    orders.retain(|order| order.status(directory.now_s) != "invalid");
    let urls: Value = orders.iter().map(|order| format!("{}order/{}", directory.url, order.id)).collect();
    Ok(ApiResponse::bare(200, &json!({ "orders": urls })))
}

/// Returns distinct names in lower case and canonical IP addresses. No name can be read as an address.
pub(super) fn parse_identifiers(payload: &Value) -> Outcome<Vec<String>> {
    let list = payload["identifiers"].as_array().filter(|list| (1..=IDENTIFIERS_MAX).contains(&list.len()));
    let mut names = Vec::new();
    for one in list.ok_or_else(|| Failure::malformed(format!("an order has 1 to {IDENTIFIERS_MAX} identifiers")))? {
        let value = one["value"].as_str().unwrap_or_default();
        let name = match one["type"].as_str() {
            Some("dns") => Some(value.to_ascii_lowercase()).filter(|name| is_host_name(name)),
            Some("ip") => value.parse::<IpAddr>().ok().map(|ip| ip.to_canonical().to_string()),
            _ => return Err(Failure::new(400, "unsupportedIdentifier", "the type of an identifier is dns or ip")),
        };
        let name = name.ok_or_else(|| Failure::malformed(format!("'{value:.253}' is not valid for its type")))?;
        if !names.contains(&name) {
            names.push(name);
        }
    }

    Ok(names)
}

pub(super) fn identifier(name: &str) -> Value {
    json!({ "type": if name.parse::<IpAddr>().is_ok() { "ip" } else { "dns" }, "value": name })
}

pub(super) fn unknown() -> Failure {
    Failure::malformed("the account has no such order or authorization")
}

fn is_host_name(name: &str) -> bool {
    let base = name.strip_prefix("*.").unwrap_or(name);
    let is_label = |label: &str| label.len() <= 63 && issuance::syntax::is_label(label);
    // A URL reads `127.1` and `0x7f000001` as addresses.
    name.len() <= 253 && base.split('.').all(is_label) && matches!(url::Host::parse(base), Ok(url::Host::Domain(_)))
}
