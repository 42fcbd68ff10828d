//! Random ACL policies and rules.

use keyward_tests::suite::SeededRng;

use crate::callers::{Credential, Kind};
use crate::policy::{ACTIONS, CAPABILITIES, Condition, Constraint, Effect, PURPOSE, Policy};

const FOLDERS: &[&str] = &["", "", "dev/", "prod/", "prod/inner/"];
const FAMILIES: &[&str] = &[
    "data",
    "data",
    "data",
    "metadata",
    "metadata",
    "metadata",
    "detailed-metadata",
    "subkeys",
    "aliases",
    "delete",
    "undelete",
    "destroy",
    "execute",
    "egress",
];

pub(crate) fn kind(rng: &mut SeededRng, number: usize) -> Kind {
    let mut policy = Policy::default();
    // Most purely random policies permit next to nothing, so two of three begin with broad rights.
    match rng.below(3) {
        0 => policy = policy.path("", &subset(rng, CAPABILITIES)),
        1 => policy = policy.rule(Effect::Permit, &subset(rng, ACTIONS), "", None),
        _ => {}
    }
    for _ in 0..=rng.below(6) {
        policy = with_acl_path(rng, policy);
    }
    for _ in 0..rng.below(4) {
        policy = with_rule(rng, policy);
    }
    let credential = pick(rng, &[Credential::Token, Credential::Token, Credential::ProvenToken]);
    Kind { name: format!("random {number}"), policy, credential }
}

fn with_acl_path(rng: &mut SeededRng, policy: Policy) -> Policy {
    use Constraint::{
        AllowedParameter, DeniedOldValue, DeniedParameter, ListFilter, PaginationLimit, RequiredParameter,
    };
    let family = pick(rng, FAMILIES);
    let prefix = format!("{family}/{}", pick(rng, FOLDERS));
    let constraints: &[Constraint] = match family {
        "data" => &[
            AllowedParameter("data"),
            AllowedParameter("options"),
            DeniedParameter("data"),
            DeniedParameter("version"),
            DeniedParameter("alias"),
            DeniedOldValue,
            RequiredParameter("options"),
        ],
        "metadata" => &[DeniedParameter("custom_metadata"), ListFilter, PaginationLimit(1), PaginationLimit(2)],
        "delete" | "undelete" | "destroy" => &[DeniedParameter("versions")],
        _ => &[],
    };
    match rng.below(4) {
        0 => policy.deny(&prefix),
        1 if !constraints.is_empty() => policy.constrained(&prefix, CAPABILITIES, pick(rng, constraints)),
        _ => policy.path(&prefix, &subset(rng, CAPABILITIES)),
    }
}

fn with_rule(rng: &mut SeededRng, policy: Policy) -> Policy {
    let effect = pick(rng, &[Effect::Permit, Effect::Permit, Effect::Forbid]);
    let mut conditions = vec![
        Condition::Purpose(PURPOSE),
        Condition::Purpose("debug"),
        Condition::Channel("native"),
        Condition::Channel("vault"),
        Condition::SinceLongAgo,
        Condition::UntilLongAgo,
    ];
    // These describe a read; other actions have no key or version to test.
    let mut of_reads = vec![Condition::Key, Condition::Alias("current"), Condition::Alias("next")];
    if effect == Effect::Permit {
        conditions.push(Condition::SenderBinding);
        of_reads.push(Condition::VersionPinned);
    }
    let folder = pick(rng, FOLDERS);
    match rng.below(4) {
        3 if effect == Effect::Permit => {
            policy.rule(effect, &["use"], folder, Some(Condition::Destination(rng.below(2) == 0)))
        }
        0 => policy.rule(effect, &["read"], folder, Some(pick(rng, &of_reads))),
        1 => policy.rule(effect, &subset(rng, ACTIONS), folder, Some(pick(rng, &conditions))),
        _ => policy.rule(effect, &subset(rng, ACTIONS), folder, None),
    }
}

fn pick<T: Copy>(rng: &mut SeededRng, choices: &[T]) -> T {
    choices[rng.below(choices.len() as u64) as usize]
}

/// About three quarters of the choices, and at least one.
fn subset(rng: &mut SeededRng, choices: &[&'static str]) -> Vec<&'static str> {
    let certain = pick(rng, choices);
    choices.iter().copied().filter(|choice| *choice == certain || rng.below(4) > 0).collect()
}
