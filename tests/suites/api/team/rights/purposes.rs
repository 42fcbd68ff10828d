//! Entries and rules that require a purpose or a key.

use keyward_tests::guide;

use super::Team;

/// A step that makes everybody state a purpose in `secret/prod/`.
pub(super) const DEMAND_A_PURPOSE: &str = r#"$ echo '@id("why") forbid (principal, action == Keyward::Action::"read", resource in Keyward::Folder::"default|keyward+kv2://secret/prod/") unless { context has purpose };' > why.cedar && keyward authz policy write -yes -force why.cedar"#;

#[test]
fn the_guide_requires_a_purpose() {
    let part = "guides/policies.md#require-a-purpose";
    Team::new().follow(part, &guide::section(part));
}

#[test]
fn a_purpose_limits_values_in_every_command() {
    Team::new().run(
        "$ keyward access allow job write secret/prod/ -purpose='refund, charge'
         $ keyward access list
         job…write for charge or refund…
         $ job kv list secret/prod/
         $ job kv export secret/prod/ # exit code 2
         …add -purpose=charge
         $ job grant create secret/prod/app # exit code 2
         …add -purpose=charge
         $ job kv patch secret/prod/app PORT=81
         $ job kv get secret/prod/app -purpose=debug # exit code 2
         …add -purpose=charge
         $ job kv copy secret/prod/app secret/prod/copy # exit code 2
         …-purpose=charge…
         $ job kv copy secret/prod/app secret/prod/copy -purpose=charge
         $ job kv rollback secret/prod/app -version=1 -purpose=refund
         $ export KEYWARD_PURPOSE=charge; job run -env '*=secret/prod/app' -- printenv PASSWORD
         first
         $ job read secret/data/prod/app -purpose=Charge # exit code 2
         …`purpose` must be…
         $ keyward authz who-can secret/prod/app
         job…for charge or refund…
         $ job kv put secret/prod/app PASSWORD=first PORT=82
         $ job rotate start secret/prod/app -key=PASSWORD -generate",
    );
}

#[test]
fn who_can_omits_entries_for_other_purposes_and_of_blocked_callers() {
    Team::new().run(
        "$ keyward access allow job read secret/prod/ -purpose=charge
         $ keyward authz who-can secret/prod/app -purpose=charge | grep 'machine job'
         $ keyward authz who-can secret/prod/app -purpose=debug | grep job # exit code 1
         $ keyward offboard job -yes
         $ keyward authz who-can secret/prod/app | grep job # exit code 1",
    );
}

#[test]
fn a_purpose_does_not_lift_a_denial_of_a_transit_key() {
    Team::new().run(
        r#"$ keyward secrets enable transit
         $ keyward write -f transit/keys/pay
         $ keyward access allow job use transit/pay
         $ job write transit/encrypt/pay plaintext=YQ== -purpose=charge
         $ echo '{"effect": "deny", "principal": "group:crew", "actions": ["secrets:use"], "resources": ["transit/pay"], "conditions": {"purpose": "debug"}}' > debug.json
         $ keyward authz policy write -yes -force debug.json
         $ job write transit/encrypt/pay plaintext=YQ== -purpose=charge # exit code 2
         $ keyward access allow job use transit/pay -purpose=charge # exit code 2
         …state no purpose…"#,
    );
}

#[test]
fn a_caller_who_sees_only_names_is_told_to_state_a_purpose() {
    Team::new().run(&format!(
        r#"{DEMAND_A_PURPOSE}
         $ for route in subkeys metadata; do echo "path \"secret/$route/*\" {{ capabilities = [\"read\"] }}"; done | keyward policy write names -
         $ keyward write identity/group/name/crew policies=names
         $ job kv names -secret=secret/prod/app # exit code 2
         …add -purpose=…
         $ job history secret/prod/app # exit code 2
         …add `-purpose`
         $ job kv names -secret=secret/prod/app -purpose=debug
         PORT
         $ job history secret/prod/app -purpose=debug
         PORT…"#
    ));
}

#[test]
fn no_advice_removes_the_purpose() {
    Team::new().run(
        "$ keyward access allow job read secret/prod/app -purpose=charge
         $ job kv patch secret/prod/app PORT=81 # exit code 2
         …`keyward access allow job write secret/prod/app -purpose=charge`
         $ keyward access allow job write secret/prod/app -purpose=charge
         $ job kv get secret/prod/app 2>&1 | grep -E 'access allow|access request|capabilities' # exit code 1
         $ keyward authz explain secret/prod/app -for=job | grep 'access allow' # exit code 1
         $ keyward access allow job write secret/prod/app -until=30d
         allowed: job write secret/prod/app for charge, until …
         $ keyward access allow olga write secret/
         $ job kv get secret/prod/app -purpose=charge
         $ keyward kv move secret/prod/app secret/prod/new # exit code 1
         …access allow job write secret/prod/new -until=… -purpose=charge…",
    );
}

#[test]
fn a_purpose_without_an_effect_is_pointed_out() {
    Team::new().run(
        "$ keyward access allow crew read secret/
         $ keyward access allow job read secret/prod/ -purpose=charge
         …still allows this without a purpose…
         $ keyward access allow job rotate secret/prod/ -purpose=charge # exit code 2
         $ keyward access allow job read secret/prod/ -purpose= # exit code 2",
    );
}

#[test]
fn a_caller_without_the_metadata_learns_the_purpose_and_the_key() {
    Team::new().run(
        r#"$ echo '{"effect": "allow", "principal": "group:crew", "actions": ["secrets:read"], "resources": ["secret/prod/*"], "conditions": {"purpose": "charge", "keys": ["PORT"]}}' > port.json
         $ keyward authz policy write -yes port.json
         $ job kv get secret/prod/app # exit code 2
         …needs the purpose `charge` and the key `PORT`
         $ job kv get secret/prod/absent # exit code 2
         …needs the purpose `charge` and the key `PORT`
         $ sed 's/"purpose": "charge", //' port.json > edited && mv edited port.json && keyward authz policy write -yes port.json
         $ job kv get 'secret/prod/app#PORT' -field=PORT
         80
         $ job run -env 'PORT=secret/prod/app#PORT' -- printenv PORT
         80
         $ job kv get 'secret/prod/app#PASSWORD' # exit code 2"#,
    );
}

#[test]
fn an_offboarding_finds_copies_and_closes_under_a_purpose_rule() {
    Team::new().run(&format!(
        "$ keyward access allow olga write secret/
         $ keyward access allow job read secret/dev/
         $ for name in dev prod; do keyward kv put secret/$name/pay TOKEN=Qm4x81LwZp07aTc2; done
         {DEMAND_A_PURPOSE}
         $ job kv get secret/dev/pay
         $ keyward offboard job -yes -field=id > id
         $ keyward kv put secret/dev/pay TOKEN=Ek3r60MvCd47lJo8
         $ keyward incident status $(cat id) # exit code 3
         …secret/prod/pay…
         $ keyward kv put secret/prod/pay TOKEN=Hj5c73PqWe18oXz6
         $ keyward incident close $(cat id) # exit code 2
         $ keyward incident close -revoked=secret/dev/pay#TOKEN $(cat id)
         …closed by olga, blocked"
    ));
}

#[test]
fn a_rule_about_the_channel_sees_no_purpose_on_vaults_paths() {
    Team::new().run(
        r#"$ echo '{"effect": "allow", "principal": "group:crew", "actions": ["secrets:read"], "resources": ["secret/prod/*"], "conditions": {"purpose": "charge", "channel": ["vault"]}}' > old.json
         $ keyward authz policy write -yes -force old.json
         $ job read secret/data/prod/app -purpose=charge # exit code 2
         $ keyward access allow job read secret/prod/app -purpose=refund
         $ job read secret/data/prod/app -purpose=refund
         $ sed s/allow/deny/ old.json > denial.json && keyward authz policy write -yes -force denial.json
         $ job read secret/data/prod/app -purpose=refund # exit code 2"#,
    );
}

#[test]
fn a_review_lists_only_the_purposes_that_work() {
    let rule =
        DEMAND_A_PURPOSE.replace("has purpose", r#"has purpose && ["audit", "charge"].contains(context.purpose)"#);
    Team::new().run(&format!(
        "{rule}
         $ keyward access allow job read secret/prod/app -purpose=charge,refund
         $ keyward access show job
         …read, only with the purpose `charge`…
         $ keyward access show job | grep 'only with' | grep -E '`audit`|`refund`' # exit code 1
         $ keyward access allow job read secret/prod/app -purpose=refund
         $ keyward access show job
         …`refund`…and also…`charge`…"
    ));
}
