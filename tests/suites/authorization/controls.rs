//! Every control, crossed with every declared engine and login, with both kinds of tenant and every kind of node.

mod credentials;
mod engines;
mod logins;
mod world;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead as _, BufReader};
use std::sync::atomic::Ordering;

use keyward_model::event::EventKind;
use keyward_tests::checklist;
use keyward_tests::cluster::SETTLE_MAX;
use keyward_tests::database::{Database, Product};
use keyward_tests::suite;
use serde_json::{Value, json};

use self::engines::Target;
use self::logins::Caller;
use self::world::{Api, NODES, World};

/// The only causes for which a mount may be refused.
const REFUSALS: [&str; 2] = ["not allowed in this environment", "only available in root namespace"];

/// These vary a control that is crossed in full. A short run gives each pair of login and engine one node, in turn.
const VARIANTS: [&str; 5] = ["block", "explain", "deny *", "allow", "ACL deny"];

/// The result of one cell.
enum Cell {
    Holds,
    /// The server refuses the question with an error that names the cause.
    Refused,
    /// The declarations say that there is nothing to control.
    Void,
    Fails(String),
}

#[derive(Default)]
struct Table {
    controls: Vec<&'static str>,
    /// By row and control, the numbers of cells that hold and that are refused.
    counts: BTreeMap<String, BTreeMap<&'static str, [usize; 2]>>,
    refused_mounts: Vec<String>,
    failures: Vec<String>,
}

/// The mounts and callers of one tenant.
struct Tenant<'a> {
    world: &'a World,
    admin: Api,
    targets: Vec<Target>,
    callers: Vec<Caller>,
    first_event: String,
}

#[test]
fn every_engine_declares_its_resources_and_their_routes() {
    for engine in engines::declared() {
        let endpoints = || engine.endpoints.iter().copied().flatten();
        let Some(resources) = engine.resources else {
            let is_kv = engine.names_table.is_some() || engine.external_store.is_some();
            assert!(is_kv, "{} declares neither KV secrets nor resources", engine.kind);
            continue;
        };
        let uri = keyward_model::secret_uri::of(resources.scheme, "mount", "name");
        assert!(uri.is_some(), "add {} to the schemes of secret_uri", resources.scheme);
        for endpoint in endpoints() {
            let Some(action) = endpoint.audit.secret_action() else {
                let is_setting = matches!(endpoint.audit.kind, EventKind::SysRead | EventKind::SysConfig);
                assert!(is_setting, "{} declares no action", endpoint.name);
                continue;
            };
            let is_declared = resources.routes(action).iter().any(|route| {
                let has_path = match endpoint.audit.resource.map_or("", |it| (it.name)("")) {
                    "" => !endpoint.pattern.contains('*') || endpoint.captures(&route.path("", "name")[1..]).is_some(),
                    fixed => {
                        resources.fixed_routes.iter().any(|it| it.ends_with(fixed) && endpoint.captures(it).is_some())
                    }
                };
                endpoint.verbs.contains(&route.verb) && has_path
            });
            assert!(is_declared, "{} is not among the routes of {}", endpoint.name, action.name());
        }
    }
}

#[test]
fn every_control_holds_for_every_engine_login_tenant_and_node() {
    let Some(database) = Database::start(Product::Postgres) else { return };
    let (world, mut table) = (World::start(), Table::default());
    for engine in engines::declared().filter(|engine| engine.external_store.is_none()) {
        engines::mount(&world, &database, &world.store, engine).unwrap();
    }
    let operator = &world.nodes[0];
    let mut invited = operator.with_token(&operator.post("sys/tenants/shop", &json!({}))["data"]["admin"]["token"]);
    invited.tenant = "shop";
    let of_tenant = invited.with_token(&invited.post("sys/wrapping/unwrap", &json!({}))["auth"]["client_token"]);
    for admin in [operator.clone(), of_tenant] {
        let tenant = Tenant::new(&world, &database, admin, &mut table);
        tenant.check_access(&mut table);
        tenant.check_evidence(&mut table);
        tenant.check_denials(&mut table);
        tenant.check_credentials(&mut table);
        tenant.check_containment(&mut table);
    }
    table.print();
    assert!(table.failures.is_empty(), "{} cells fail:\n{}", table.failures.len(), table.failures.join("\n"));
}

impl<'a> Tenant<'a> {
    fn new(world: &'a World, database: &Database, admin: Api, table: &mut Table) -> Self {
        set_policy(&admin, r#""read", "update""#);
        let (callers, mut targets) = (logins::all(world, &admin), Vec::new());
        let first_event = events(&admin, None).find_map(|line| line.strip_prefix("id: ").map(str::to_owned)).unwrap();
        for engine in engines::declared() {
            match engines::mount(world, database, &admin, engine) {
                Ok(more) => targets.extend(more),
                Err(cause) => {
                    let is_named = engine.external_store.is_some() && REFUSALS.iter().any(|it| cause.contains(it));
                    let list = if is_named { &mut table.refused_mounts } else { &mut table.failures };
                    list.push(format!("{} in {}: {cause}", engine.kind, admin.tenant));
                }
            }
        }
        admin.post("kv2/data/last", &json!({ "data": { "key": "value" } }));
        Self { world, admin, targets, callers, first_event }
    }

    /// Each caller gets each value once at each node.
    fn check_access(&self, table: &mut Table) {
        self.cross(table, "factor", |caller, node, target| {
            if !caller.is_person || target.action == "use" {
                return Cell::Void;
            }
            refusal(&target.request(&caller.without_factor.at(node)), "second factor")
        });
        self.cross(table, "scope", |caller, node, target| {
            let api = caller.without_scope.as_ref();
            api.map_or(Cell::Void, |api| refusal(&target.request(&api.at(node)), "insufficient scope"))
        });
        self.check_served(table, "ACL");
    }

    fn check_served(&self, table: &mut Table, control: &'static str) {
        self.cross(table, control, |caller, node, target| {
            let (status, answer) = target.request(&caller.api.at(node));
            holds(status == 200, &answer)
        });
    }

    fn check_evidence(&self, table: &mut Table) {
        let rows = |node: &Api, query: &str| {
            self.admin.at(node).get(&format!("sys/reports/{query}"))["data"]["rows"].as_array().cloned().unwrap()
        };
        let principals = rows(&self.admin, "reads?by=principal");
        assert_eq!(principals.len(), self.callers.len(), "{principals:?}");
        for (node, place) in self.world.nodes.iter().zip(NODES) {
            let mut add = |control: &'static str, login: Option<&str>, check: &dyn Fn(&Target) -> Cell| {
                for target in &self.targets {
                    table.add(control, (target, login, self.admin.tenant, place), &check(target));
                }
            };
            let reads = rows(node, "reads");
            add("count", None, &|target| {
                let actions = self.targets.iter().filter(|other| other.name == target.name).count();
                let row = reads.iter().find(|row| row["secret"] == target.name).unwrap_or(&Value::Null);
                holds(row["reads"] == actions * self.callers.len() * NODES.len(), row)
            });
            for principal in principals.iter().map(|row| &row["principal"]) {
                let query = format!("sys/reports/exposure?principal={}", principal.as_str().unwrap());
                let report = self.admin.at(node).get(&query)["data"].take();
                let has =
                    |list: &str, test: &dyn Fn(&Value) -> bool| report[list].as_array().into_iter().flatten().any(test);
                add("exposure", None, &|target| {
                    // What a role has issued is among the logins, under a name of its own.
                    let is_its = |row: &Value| {
                        (target.action == "issue_lease" && row["kind"] == "login")
                            || row.to_string().contains(&target.name)
                    };
                    let is_read = has("rows", &|row: &Value| row["secret"] == target.name && row["seen"] == true);
                    holds(is_read && has("checklist", &|row: &Value| row["state"] == "open" && is_its(row)), &report)
                });
            }
            add("who-can", None, &|target| ask(&self.admin.at(node), "who-can", target, "ACL policy app"));
            for caller in &self.callers {
                let lines = events(&caller.api.at(node), Some(&self.first_event));
                let text: String = lines.take(200).take_while(|line| !line.contains("kv2/last")).collect();
                add("event", Some(&caller.name), &|target| {
                    let changes_here = target.engine.external_store.is_none() && target.action != "issue_lease";
                    if changes_here { holds(text.contains(&target.uri), &json!("no event")) } else { Cell::Void }
                });
            }
        }
    }

    /// Each denial must name its own cause, so that none hides behind an earlier one.
    fn check_denials(&self, table: &mut Table) {
        let denies = |table: &mut Table, control: &'static str, cause: &str| {
            self.cross(table, control, |caller, node, target| refusal(&target.request(&caller.api.at(node)), cause));
        };
        let mounts: BTreeSet<_> = self.targets.iter().map(|target| target.engine.kind).collect();
        let set_regions = |regions: &str| {
            for mount in &mounts {
                self.admin.post(&format!("sys/mounts/{mount}/tune"), &json!({ "options": { "regions": regions } }));
            }
        };
        set_regions("near");
        self.cross(table, "region", |caller, node, target| {
            let is_replica = node.address == self.world.nodes[2].address;
            if is_replica { refusal(&target.request(&caller.api.at(node)), "region") } else { Cell::Void }
        });
        set_regions("");

        self.world.services.permits.store(false, Ordering::SeqCst);
        denies(table, "remote", "remote decision point refuses");
        self.world.services.permits.store(true, Ordering::SeqCst);

        let named: Vec<_> = mounts.iter().map(|mount| format!("{mount}/*")).collect();
        self.set_rule("deny", &["secrets:*"], &json!(named));
        denies(table, "deny", "a rule forbids");
        self.cross(table, "explain", |caller, node, target| ask(&caller.api.at(node), "explain", target, "the-rule"));
        self.set_rule("deny", &["secrets:*"], &json!(["*"]));
        denies(table, "deny *", "a rule forbids");

        self.set_rule("allow", &["secrets:read", "secrets:use", "secrets:lease"], &json!(named));
        set_policy(&self.admin, r#""list""#);
        self.check_served(table, "allow");
        set_policy(&self.admin, r#""deny""#);
        denies(table, "ACL deny", "permission denied");
    }

    /// An incident lists each value that its principal got, ends or names each credential, and stops its logins.
    fn check_containment(&self, table: &mut Table) {
        set_policy(&self.admin, r#""read", "update""#);
        // Each containment leaves AWS sessions without a lease. This one makes the first caller's case the same.
        let aws = self.targets.iter().find(|it| it.uri.starts_with("keyward+aws") && it.action == "issue_lease");
        let (_, session) = aws.unwrap().request(&self.admin);
        self.admin.post("sys/leases/revoke", &json!({ "lease_id": session["lease_id"], "sync": true }));
        for caller in &self.callers {
            assert_eq!(self.targets[0].request(&caller.api).0, 200, "{} was blocked with another", caller.name);
            // If the denials have lasted long enough, they have ended its earlier database accounts.
            let account = self.targets.iter().find(|it| it.engine.kind == "database" && it.action == "issue_lease");
            assert_eq!(account.unwrap().request(&caller.api).0, 200, "{} gets no account", caller.name);
            let mut latest = Some(self.admin.post("sys/incidents", &json!({ "principal": caller.principal() })));
            let path = format!("sys/incidents/{}", latest.as_ref().unwrap()["data"]["summary"]["id"].as_str().unwrap());
            let mut last = Value::Null;
            let settled = suite::try_wait(SETTLE_MAX, || {
                let incident = latest.take().unwrap_or_else(|| self.admin.get(&path))["data"].take();
                // A replica is listed until it has the block.
                let is_settled = |item: &Value| {
                    (item["state"] != "pending" || is_accepted(&incident, item)) && item["kind"] != "replica"
                };
                let is_done = incident["items"].as_array().unwrap().iter().all(is_settled);
                // The gap of a search that a node answered too late stays until a retry.
                if checklist::gaps(&incident).contains("may be missing") {
                    latest = Some(self.admin.post(&format!("{path}/retry"), &json!({})));
                }
                self.confirm_external_sessions(&path, &incident);
                // Only a person can answer for other logins, and for the former values of a store without versions.
                let questions = ["likely double", "may have logged in", "had other values"];
                let is_question = |gap: &str| questions.iter().any(|question| gap.contains(question));
                let is_contained = is_done && checklist::gaps(&incident).lines().all(is_question);
                last = incident.clone();
                is_contained.then_some(incident)
            });
            let (incident, _) = settled.unwrap_or_else(|| panic!("{} is not contained: {}", caller.name, last["rows"]));
            for target in &self.targets {
                let mount = format!("{}/", target.engine.kind);
                let is_own = |item: &&Value| item["name"].as_str().unwrap().split('(').any(|it| it.starts_with(&mount));
                let items: Vec<_> = incident["items"].as_array().unwrap().iter().filter(is_own).collect();
                let is_covered = if target.action == "issue_lease" {
                    !items.is_empty()
                        && items.iter().all(|it| {
                            it["state"] == "ended"
                                || (it["state"] == "irrevocable" && it["expires"].is_string())
                                || is_accepted(&incident, it)
                        })
                } else {
                    incident["secrets"].as_array().unwrap().iter().any(|secret| secret["path"] == target.name)
                };
                table.add(
                    "incident",
                    (target, Some(&caller.name), self.admin.tenant, NODES[0]),
                    &holds(is_covered, &json!(items)),
                );
            }
            if let Some(login) = caller.log_in_again(self.world, &self.admin) {
                assert_eq!(login["errors"], json!(["permission denied"]), "{}", caller.name);
            }
        }
        self.cross(table, "block", |caller, node, target| {
            refusal(&target.request(&caller.api.at(node)), "permission denied")
        });
    }

    /// Keyward cannot end the sessions of a static role in another store. Other items must settle without a person.
    fn confirm_external_sessions(&self, path: &str, incident: &Value) {
        let stores = engines::declared().filter(|engine| engine.external_store.is_some());
        let roles: Vec<_> = stores.map(|engine| json!(format!("{}/static-roles/app", engine.kind))).collect();
        let sessions = incident["items"].as_array().unwrap().iter().filter(|item| item["kind"] == "database session");
        let open = sessions.filter(|item| item["needs_confirmation"] == true && roles.contains(&item["name"]));
        let ids: Vec<_> = open.map(|item| &item["id"]).collect();
        if !ids.is_empty() {
            self.admin.post(&format!("{path}/confirm"), &json!({ "items": ids, "reason": "none was opened" }));
        }
    }

    fn set_rule(&self, effect: &str, actions: &[&str], resources: &Value) {
        let rule = json!({
            "id": "the-rule", "effect": effect, "principal": "policy:app", "actions": actions, "resources": resources,
        });
        let draft =
            self.admin.post("policies/drafts", &json!({ "changes": [{ "name": "a", "text": rule.to_string() }] }));
        self.admin
            .post(&format!("policies/drafts/{}/activate", draft["id"].as_str().unwrap()), &json!({ "force": true }));
    }

    fn cross(&self, table: &mut Table, control: &'static str, check: impl Fn(&Caller, &Api, &Target) -> Cell) {
        self.cross_with(&self.targets, table, control, check);
    }

    fn cross_with(
        &self,
        targets: &[Target],
        table: &mut Table,
        control: &'static str,
        check: impl Fn(&Caller, &Api, &Target) -> Cell,
    ) {
        self.world.settle();
        let step = if VARIANTS.contains(&control) && !suite::long() { NODES.len() } else { 1 };
        for (turn, (node, place)) in self.world.nodes.iter().zip(NODES).enumerate() {
            for (number, caller) in self.callers.iter().enumerate() {
                for target in targets.iter().skip((turn + number) % step).step_by(step) {
                    let cell = check(caller, node, target);
                    table.add(control, (target, Some(caller.name.as_str()), self.admin.tenant, place), &cell);
                }
            }
        }
    }
}

impl Table {
    fn add(
        &mut self,
        control: &'static str,
        (target, login, tenant, node): (&Target, Option<&str>, &str, &str),
        cell: &Cell,
    ) {
        if !self.controls.contains(&control) {
            self.controls.push(control);
        }
        let engine = format!("engine {} {}", target.engine.kind, target.action);
        let mut rows = vec![engine, format!("tenant {tenant}"), format!("node {node}")];
        rows.extend(login.map(|login| format!("login {login}")));
        let column = match cell {
            Cell::Holds => 0,
            Cell::Refused => 1,
            Cell::Void => return,
            Cell::Fails(answer) => return self.failures.push(format!("{control}, {}: {answer}", rows.join(", "))),
        };
        for row in rows {
            self.counts.entry(row).or_default().entry(control).or_default()[column] += 1;
        }
    }

    fn print(&self) {
        let line = |name: &str, cells: Vec<String>| {
            eprintln!("{name:38}{}", cells.iter().map(|cell| format!("{cell:>9}")).collect::<Vec<_>>().join(" "));
        };
        line("cells that hold (are refused by name)", self.controls.iter().map(|it| (*it).to_owned()).collect());
        for (row, counts) in &self.counts {
            let cells = self.controls.iter().map(|control| match counts.get(control) {
                None => "-".to_owned(),
                Some([held, 0]) => held.to_string(),
                Some([held, refused]) => format!("{held}({refused})"),
            });
            line(row, cells.collect());
        }
        eprintln!("mounts that are refused:\n{}", self.refused_mounts.join("\n"));
    }
}

fn set_policy(admin: &Api, capabilities: &str) {
    let mut lines = vec![r#"path "sys/authz/policies" { capabilities = ["read"] }"#.to_owned()];
    lines
        .extend(engines::declared().map(|it| format!(r#"path "{}/*" {{ capabilities = [{capabilities}] }}"#, it.kind)));
    admin.post("sys/policies/acl/app", &json!({ "policy": lines.join("\n") }));
}

fn events(api: &Api, after: Option<&str>) -> impl Iterator<Item = String> + use<> {
    let request =
        after.into_iter().fold(api.request("GET", "events"), |request, id| request.header("Last-Event-ID", id));
    BufReader::new(request.send().unwrap().error_for_status().unwrap()).lines().map(Result::unwrap)
}

fn ask(api: &Api, question: &str, target: &Target, expected: &str) -> Cell {
    let body = json!({ "uri": target.uri, "action": target.action });
    let (status, answer) = api.send("POST", &format!("policies/{question}"), &body);
    if !target.has_uri() && answer.to_string().contains("KV version 1") {
        return Cell::Refused;
    }
    holds(status == 200 && answer.to_string().contains(expected), &answer)
}

fn refusal((status, answer): &(u16, Value), cause: &str) -> Cell {
    holds((400..500).contains(status) && answer.to_string().contains(cause), answer)
}

fn holds(condition: bool, answer: &Value) -> Cell {
    if condition { Cell::Holds } else { Cell::Fails(answer.to_string()) }
}

/// Whether a person has answered for an item of an incident.
fn is_accepted(incident: &Value, item: &Value) -> bool {
    incident["rows"].as_array().unwrap().iter().any(|row| row["id"] == item["id"] && row["state"] == "accepted")
}
