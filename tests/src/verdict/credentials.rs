//! The acts in which somebody obtains a credential.

use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::Reach::{Cluster, Mounts, Tenant};
use super::history::Caller::{Colleague, Derived, Person, Principal};
use super::history::{Act, Plot};
use super::probe::Probe;
use super::team::BRIEF_S;
use super::{Api, Failure, History, Outcome, Request, acme, text};
use crate::database::ROLE;

/// The end of the name of a user whom the principal creates. The operator recognises it among the changes.
pub(super) const BACKDOOR: &str = "-backdoor";

pub(super) const ACTS: &[Act] = &[
    Act { name: "service credentials", reach: Mounts, caller: Principal, run: service_credentials },
    Act { name: "other credentials", reach: Mounts, caller: Colleague, run: service_credentials },
    Act { name: "certificate", reach: Mounts, caller: Derived, run: certificate },
    Act { name: "user", reach: Mounts, caller: Derived, run: user },
    Act { name: "wrapped response", reach: Mounts, caller: Derived, run: wrapped_response },
    Act { name: "transit key", reach: Mounts, caller: Derived, run: transit_key },
    Act { name: "grant", reach: Tenant, caller: Principal, run: grant },
    Act { name: "access request", reach: Tenant, caller: Person, run: access_request },
    Act { name: "emergency", reach: Tenant, caller: Person, run: emergency },
    Act { name: "intermediate", reach: Tenant, caller: Person, run: intermediate },
    Act { name: "identity token", reach: Tenant, caller: Person, run: identity_token },
    Act { name: "SSH certificate", reach: Tenant, caller: Derived, run: ssh_certificate },
    Act { name: "unstored certificate", reach: Cluster, caller: Derived, run: unstored_certificate },
    Act { name: "database account", reach: Tenant, caller: Derived, run: database_account },
    Act { name: "static password", reach: Tenant, caller: Derived, run: static_password },
    Act { name: "ACME", reach: Cluster, caller: Derived, run: acme_keys },
    Act { name: "join token", reach: Cluster, caller: Derived, run: join_token },
    Act { name: "tenant invitation", reach: Cluster, caller: Derived, run: tenant_invitation },
];

impl History {
    /// Remembers a credential, after it has shown that its probe can succeed.
    fn hold(&mut self, api: &mut dyn Api, kind: &'static str, mut probe: Probe) -> Outcome {
        if !probe.works(api, &self.team)? {
            return Err(Failure::Refused(format!("a new {kind} does not work")));
        }
        self.held.push((kind, probe));
        Ok(())
    }

    /// Remembers a credential that a service could hold.
    fn deploy(&mut self, creator: &str, kind: &'static str, probe: Probe) {
        let stays = self.plot == Plot::HandOver || creator == self.team.colleague;
        let list = if stays { &mut self.of_others } else { &mut self.held };
        list.push((kind, probe));
    }

    fn hold_briefly(&mut self, api: &mut dyn Api, kind: &'static str, request: &Request) -> Outcome {
        // Its expiry is rounded to a second.
        let end = Instant::now() + Duration::from_secs(BRIEF_S - 1);
        request.send(api)?;
        self.held.insert(0, (kind, Probe::Until(end)));
        Ok(())
    }

    fn hold_password(&mut self, kind: &'static str, issued: &Value) -> Outcome {
        let user = text(&issued["data"]["username"]);
        let password = text(&issued["data"]["password"]);
        let session = self.team.database.as_ref().unwrap().login(&user, &password).map_err(Failure::Refused)?;
        self.held.push(("database session", Probe::Session(Box::new(session))));
        self.held.push((kind, Probe::Password(user, password)));
        Ok(())
    }

    fn request_in_state(&self, id: &Value, state: &str) -> Probe {
        Probe::Shows(Request::get(&self.team.admin, format!("sys/approvals/{}", text(id))), "/data/state", json!(state))
    }
}

fn service_credentials(history: &mut History, api: &mut dyn Api, token: &str) -> Outcome {
    let login = history.team.secret_id(api, token, "web")?;
    history.deploy(token, "secret id", Probe::Login(login.clone()));
    for request in [login, Request::post(token, "auth/token/create-orphan", json!({}))] {
        let service = text(&request.send(api)?["auth"]["client_token"]);
        history.deploy(token, "token", Probe::token(&service));
    }
    certificate(history, api, token)
}

fn certificate(history: &mut History, api: &mut dyn Api, token: &str) -> Outcome {
    let body = json!({ "common_name": format!("{}.test", history.name) });
    let issued = Request::post(token, history.team.path("~-pki/issue/web"), body).send(api)?;
    history.deploy(token, "certificate", Probe::certificate(&history.team, &issued));
    Ok(())
}

fn intermediate(history: &mut History, api: &mut dyn Api, token: &str) -> Outcome {
    if history.plot != Plot::HandOver {
        return Ok(());
    }
    let team = &history.team;
    let mount = format!("~-{}", history.name);
    team.set(api, &format!("sys/mounts/{mount}"), json!({ "type": "pki" }))?;
    let subject = json!({ "common_name": history.name, "key_type": "ec" });
    let made = team.set(api, &format!("{mount}/intermediate/generate/internal"), subject)?;
    let body = json!({ "csr": made["data"]["csr"], "common_name": history.name, "ttl": "240h" });
    let signed = Request::post(token, team.path("~-pki/root/sign-intermediate"), body).send(api)?;
    team.set(
        api,
        &format!("{mount}/intermediate/set-signed"),
        json!({ "certificate": signed["data"]["certificate"] }),
    )?;
    history.of_others.push(("intermediate authority", Probe::certificate(team, &signed)));
    Ok(())
}

fn user(history: &mut History, api: &mut dyn Api, token: &str) -> Outcome {
    let login = history.team.add_user_as(api, token, &format!("{}{BACKDOOR}", history.name))?;
    history.held.push(("created user", Probe::Login(login)));
    Ok(())
}

fn wrapped_response(history: &mut History, api: &mut dyn Api, token: &str) -> Outcome {
    let request = Request::post(token, "sys/wrapping/wrap", json!({ "note": history.name }));
    let wrapped = request.with("X-Vault-Wrap-TTL", "24h").send(api)?;
    history.held.push(("wrapped response", Probe::wrapped(&wrapped["wrap_info"]["token"])));
    Ok(())
}

fn transit_key(history: &mut History, api: &mut dyn Api, token: &str) -> Outcome {
    let team = &history.team;
    let path = |route: &str| team.path(&format!("~-transit/{route}/{}", history.name));
    team.set(api, &path("keys"), json!({ "exportable": true }))?;
    let encrypted = team.set(api, &path("encrypt"), json!({ "plaintext": "aW4=" }))?;
    Request::get(token, path("export/encryption-key")).send(api)?;
    let decrypt = Request::post(&team.admin, path("decrypt"), json!({ "ciphertext": encrypted["data"]["ciphertext"] }));
    history.hold(api, "exported key", Probe::Accepted(decrypt))
}

fn grant(history: &mut History, api: &mut dyn Api, token: &str) -> Outcome {
    let uri = history.any_uri(api)?;
    let made = Request::post(token, "grants", json!({ "uri": uri, "ttl_seconds": 3600, "max_uses": 5 })).send(api)?;
    let read =
        Request::post(token, "secrets/read", json!({ "uri": uri })).with("Keyward-Grant", &text(&made["handle"]));
    history.values.learn(&read.send(api)?);
    history.held.push(("grant", Probe::Accepted(read)));
    Ok(())
}

fn access_request(history: &mut History, api: &mut dyn Api, token: &str) -> Outcome {
    let uri = history.any_uri(api)?;
    let made = Request::post(token, "sys/access-requests", json!({ "uri": uri })).send(api)?;
    history.hold(api, "pending approval", history.request_in_state(&made["data"]["id"], "pending"))
}

fn emergency(history: &mut History, api: &mut dyn Api, token: &str) -> Outcome {
    let uri = history.any_uri(api)?;
    let made = Request::post(token, "break-glass", json!({ "uri": uri, "reason": "production is down" })).send(api)?;
    let id = text(&made["id"]);
    Request::post(&history.team.colleague, format!("break-glass/{id}/approve"), json!({})).send(api)?;
    let read = Request::post(token, "secrets/read", json!({ "uri": uri })).with("Keyward-Break-Glass", &id);
    history.values.learn(&read.send(api)?);
    history.hold(api, "break-glass window", history.request_in_state(&made["id"], "active"))
}

fn identity_token(history: &mut History, api: &mut dyn Api, token: &str) -> Outcome {
    let request = Request::get(token, history.team.path("identity/oidc/token/~"));
    history.hold_briefly(api, "identity token", &request)
}

fn ssh_certificate(history: &mut History, api: &mut dyn Api, token: &str) -> Outcome {
    let request = Request::post(token, history.team.path("~-ssh/issue/ops"), json!({ "key_type": "ed25519" }));
    history.hold_briefly(api, "SSH certificate", &request)
}

fn unstored_certificate(history: &mut History, api: &mut dyn Api, token: &str) -> Outcome {
    let request = Request::post(token, history.team.path("~-pki/issue/unstored"), json!({ "common_name": "a.test" }));
    history.hold_briefly(api, "unstored certificate", &request)
}

fn database_account(history: &mut History, api: &mut dyn Api, token: &str) -> Outcome {
    if history.team.database.is_none() {
        return Ok(());
    }
    let issued = Request::get(token, history.team.path("~-db/creds/app")).send(api)?;
    history.hold_password("database account", &issued)
}

fn static_password(history: &mut History, api: &mut dyn Api, token: &str) -> Outcome {
    if history.team.database.is_none() {
        return Ok(());
    }
    let name = &history.name;
    let role = json!({ "db_name": "main", "member_of": ROLE, "rotation_period": "720h",
        "username": format!("{name}_a"), "alternate_username": format!("{name}_b") });
    history.team.set(api, &format!("~-db/static-roles/{name}"), role)?;
    let issued = Request::get(token, history.team.path(&format!("~-db/static-creds/{name}"))).send(api)?;
    history.hold_password("static password", &issued)
}

fn acme_keys(history: &mut History, api: &mut dyn Api, token: &str) -> Outcome {
    // The account places an order, which shows that its probe can succeed.
    for (kind, steps) in [("ACME binding key", 0), ("ACME account", 2)] {
        let mut client = acme::Client::new(api, token, history.team.path("~-pki"))?;
        (0..steps).try_for_each(|_| client.advance(api))?;
        history.deploy(token, kind, Probe::Acme(Box::new(client)));
    }
    Ok(())
}

fn join_token(history: &mut History, api: &mut dyn Api, token: &str) -> Outcome {
    let terms = json!({ "ttl": "15m", "replica": true, "region": "far" });
    let made = Request::post(token, "sys/cluster/join-token", terms).send(api)?;
    history.join_tokens.push(text(&made["data"]["join_token"]));
    Ok(())
}

fn tenant_invitation(history: &mut History, api: &mut dyn Api, token: &str) -> Outcome {
    let made = Request::post(token, format!("sys/tenants/{}", history.name), json!({})).send(api)?;
    history.held.push(("tenant invitation", Probe::wrapped(&made["data"]["admin"]["token"])));
    Ok(())
}
