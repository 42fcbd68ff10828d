use keyward_core::pipeline::endpoint::{Effect, Endpoint, Guard, RunsOn, Safeguard};
use keyward_core::pipeline::pep::scopes;
use keyward_core::tables::engine::MountPoint;
use keyward_model::event::EventKind;

use super::REGISTRY;

/// Keeps the endpoint table in the docs current, so that changes to access rules show up in diffs.
#[test]
fn endpoints_page_is_up_to_date() {
    let page = page();
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/src/plugins/endpoints.md");
    if std::env::var_os("KEYWARD_BLESS").is_some() {
        std::fs::write(path, &page).unwrap();
    }
    let stands = std::fs::read_to_string(path).unwrap_or_default();
    assert!(stands == page, "run this test with KEYWARD_BLESS=1 to regenerate endpoints.md beside it");
}

fn page() -> String {
    let mut out = String::from(
        "# Endpoints\n\n\
         Each row is an endpoint as the enforcement point knows it. A test generates this page from the declarations beside the \
         handlers.\n\n\
         `*` in a path is one segment, `**` any rest. An endpoint without verbs refuses every verb.\n\
         *Changes* gives the worst effect of a request, and its safeguard. A token with scopes needs one of the *scopes*.\n\n\
         | endpoint | path | verbs | needs | runs on | changes | scopes |\n|---|---|---|---|---|---|---|\n",
    );
    for engine in REGISTRY.engines.iter().copied().chain(REGISTRY.native.iter().copied()) {
        let prefix = match engine.mount_point {
            MountPoint::Fixed(prefix) => prefix,
            MountPoint::Secrets => "MOUNT/",
            MountPoint::Auth => "auth/MOUNT/",
        };
        engine.endpoints.iter().copied().flatten().for_each(|endpoint| row(&mut out, prefix, endpoint));
    }
    out
}

fn row(out: &mut String, prefix: &str, endpoint: &Endpoint) {
    let verbs: Vec<String> = endpoint.verbs.iter().map(|verb| format!("{verb:?}").to_lowercase()).collect();
    let runs = match endpoint.runs_on {
        RunsOn::ThisNode => "this node, of itself",
        RunsOn::AnyNode => "any node",
        RunsOn::AnyNodeUnlessCommand => "any node, or the leader for a command",
        RunsOn::PreferLeader => "leader, or any node while there is none",
        RunsOn::Leader => "leader",
        RunsOn::LeaderEvenIfBehind => "leader, in any state",
    };
    let effect = match endpoint.effect {
        Effect::Undeclared => "",
        Effect::Neutral => "yes",
        Effect::Widens(_) => "widens access",
        Effect::Destroys(_) => "destroys",
        Effect::WidensAndDestroys(_) => "widens access, destroys",
    };
    let safeguard = endpoint.effect.safeguard().map_or("", |safeguard| match safeguard {
        Safeguard::Approval => " (approval)",
        Safeguard::Membership => " (approval of memberships)",
        Safeguard::Review => " (review)",
        Safeguard::KeyShares => " (key shares)",
        Safeguard::Policy => " (policy only)",
    });
    let scopes = scopes::needed(endpoint).map_or_else(|| "not needed".to_owned(), |any_of| any_of.names().join(", "));
    let (name, at, needs) = (endpoint.name, endpoint.pattern, endpoint.guard.description());
    let row = format!(
        "| {name} | `{prefix}{at}` | {} | {needs} | {runs} | {effect}{safeguard} | {scopes} |\n",
        verbs.join(", ")
    );
    // Several engines share endpoints.
    if !out.contains(&row) {
        out.push_str(&row);
    }
}

#[test]
fn endpoints_are_declared_in_full() {
    let engines = REGISTRY.engines.iter().copied().chain(REGISTRY.native.iter().copied());
    for endpoint in engines.flat_map(|engine| engine.endpoints.iter().copied().flatten()) {
        assert!(!endpoint.name.is_empty(), "an endpoint at `{}` has no name", endpoint.pattern);
        let open = matches!(endpoint.guard, Guard::Public);
        assert!(
            !open || endpoint.runs_on != RunsOn::AnyNode,
            "{} is unauthenticated but returns replicated state",
            endpoint.name
        );
    }
}

#[test]
fn essential_endpoints_give_no_access() {
    let gives_access = |it: &Endpoint| it.credential.is_some() || matches!(it.effect, Effect::Widens(_));
    let mut names = names_where(|it| it.is_essential && gives_access(it));
    // A forced revocation may leave an account behind.
    names.retain(|name| !name.ends_with("revoke-force"));
    assert_eq!(names, [""; 0]);
}

fn names_where(is_wrong: impl Fn(&Endpoint) -> bool) -> Vec<&'static str> {
    let engines = REGISTRY.engines.iter().chain(REGISTRY.native);
    let endpoints = engines.flat_map(|engine| engine.endpoints.iter().copied().flatten());
    endpoints.filter(|endpoint| is_wrong(endpoint)).map(|endpoint| endpoint.name).collect()
}

#[test]
fn every_endpoint_that_writes_declares_its_effect() {
    assert_eq!(names_where(|endpoint| endpoint.writes && endpoint.effect == Effect::Undeclared), [""; 0]);
}

/// Keyward's own routes parse their bodies strictly. Elsewhere, an undeclared parameter would be ignored without a warning.
#[test]
fn every_endpoint_with_a_body_declares_its_parameters() {
    const TAKE_ANY_NAMES: &[&str] = &["kv1.write", "store.kv1.write", "cubbyhole.write", "sys.wrapping.wrap"];
    const PARSE_THEIR_BODY: &[&str] = &["sys.raft.bootstrap.answer"];
    const ONLY_REFUSE: &[&str] = &[
        "ssh.otp.",
        "identity.mfa.method.other",
        "identity.oidc.provider",
        "identity.oidc.client",
        "identity.oidc.scope",
        "identity.oidc.assignment",
        "sys.plugins.change",
        "pki.crl.unified",
        "pki.crl.issuer.unified",
    ];
    let is_exempt = |it: &Endpoint| {
        it.is_published
            || it.route.is_some()
            || [TAKE_ANY_NAMES, PARSE_THEIR_BODY, ONLY_REFUSE].concat().iter().any(|name| it.name.starts_with(name))
    };
    let endpoints = REGISTRY.engines.iter().flat_map(|engine| engine.endpoints.iter().copied().flatten());
    let open = endpoints.filter(|it| {
        it.verbs.contains(&keyward_policy::Operation::Update) && keyward_wire::fields::Field::are_open(it.fields)
    });
    let undeclared: Vec<_> = open.filter(|it| !is_exempt(it)).map(|it| it.name).collect();
    assert_eq!(undeclared, [""; 0]);
}

#[test]
fn every_administrative_change_has_an_object_and_a_verb() {
    let lacks_object = |it: &Endpoint| it.writes && it.audit.kind == EventKind::SysConfig && it.audit.object.is_none();
    assert_eq!(names_where(lacks_object), [""; 0]);
    // The reference ends with the wildcard, so only the verb can tell what follows it.
    let lacks_verb =
        |it: &Endpoint| it.writes && it.audit.object.is_some() && it.pattern.contains("*/") && it.verb.is_empty();
    assert_eq!(names_where(lacks_verb), [""; 0]);
}
