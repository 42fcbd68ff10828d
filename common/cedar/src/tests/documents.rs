//! Tests of document compilation and its diagnostics.

use cedar_policy::pst;

use super::{EXAMPLES, cedar, read};
use crate::DOCUMENT_BYTES_MAX;
use crate::Language::{Cedar, Json};
use crate::document::ERRORS_MAX;

const PAYMENTS: &str = r#"{"id":"payments-api-read","effect":"allow","principal":"service:prod:payments-api",
 "actions":["secrets:read"],"resources":["prod/payments/*"],
 "conditions":{"sourceCluster":"prod-us-east-1","mfa":false},
 "grant":{"ttlSeconds":300,"maxUses":5,"revalidate":"on_change"},
 "obligations":[{"type":"custom","properties":{"vendor":"keyward","name":"audit_full"}}],
 "description":"API reads its keys"}"#;

#[test]
fn json_example_compiles_to_first_cedar_example() {
    let written = |document: &crate::Compiled| -> pst::Policy { document.rules[0].rule.policy().to_pst().unwrap() };
    assert_eq!(written(&read(Json, PAYMENTS).unwrap()), written(&cedar(EXAMPLES)));
}

/// A text and its expected errors: line, column and message prefix.
type ErrorCase<'a> = (crate::Language, &'a str, &'a [(u32, u32, &'a str)]);

#[test]
fn errors_report_position_and_cause() {
    let deep = format!(
        "@id(\"a\") permit (principal, action, resource) when {{ {}true{} }};",
        "(".repeat(200_000),
        ")".repeat(200_000)
    );
    let ifs = format!(
        "@id(\"a\") permit (principal, action, resource) when {{ {}true }};",
        "if true then true else ".repeat(40_000)
    );
    let ands =
        format!("@id(\"a\") permit (principal, action, resource) when {{ true{} }};", " && true".repeat(100_000));
    let nots = format!("@id(\"a\") permit (principal, action, resource) when {{ {}true }};", "!".repeat(1_000_000));
    let dots = format!("@id(\"a\") permit (principal, action, resource) when {{ context{} }};", ".a".repeat(400_000));
    let lists = "[".repeat(1_000_000);
    let objects = r#"{"a":"#.repeat(200_000);
    let cases: &[ErrorCase<'_>] = &[
        (Cedar, "@id(\"a\")\r\npermit (principal, action, resourc);", &[(2, 28, "found an invalid variable")]),
        (Cedar, "permit (principal, action, resource);", &[(1, 1, "the policy has no name")]),
        (Cedar, "@id(“a”) permit (principal, action, resource);", &[(1, 5, "`“` is a curly quote")]),
        (Cedar, "\u{feff}@id(\"guard.x\") permit (principal, action, resource);", &[(1, 1, "`@id(\"guard.x\")`")]),
        (
            Cedar,
            "@id(\"a\") permit (principal, action, resource);\n@id(\"a\") permit (principal, action, resource);",
            &[(2, 1, "`@id(\"a\")` is already used at line 1")],
        ),
        (
            Cedar,
            "@id(\"a\") permit (principal, action, resource) when { context.purpose == \"x\" };\n@id(\"b\") permit (principal, action, resource) when { context.nothing };",
            &[
                (1, 54, "unable to guarantee safety of access to optional attribute `purpose`"),
                (2, 54, "attribute `nothing` not found"),
            ],
        ),
        (
            Cedar,
            "@id(\"a\") permit (principal is Keyward::Workload, action == Keyward::Action::\"break_glass\", resource);",
            &[(1, 1, "this can never apply")],
        ),
        (
            Cedar,
            "@id(\"a\") @ttl_seconds(\"9999\") @ttl(\"1\") permit (principal, action, resource);",
            &[(1, 1, "`@ttl` is unknown"), (1, 1, "`@ttl_seconds(\"9999\")`: expected a number from 1 to 3600")],
        ),
        (
            Cedar,
            "@id(\"a\") permit (principal == ?principal, action, resource);",
            &[(1, 31, "expected a static policy")],
        ),
        (
            Cedar,
            "@id(\"a\") permit (principal, action, resource) when { Keyward::User::\"acme|x\".disabled };",
            &[(1, 54, "entity literals cannot")],
        ),
        (Cedar, &deep, &[(1, 1, "nested deeper")]),
        (Cedar, &ifs, &[(1, 1, "nested deeper")]),
        (Cedar, &ands, &[(1, 1, "expression depth 100003 exceeds")]),
        (Cedar, &nots, &[(1, 54, "too many occurrences of `!`")]),
        (Cedar, &dots, &[(1, 1, "expression depth")]),
        (Json, "", &[(1, 1, "the document is empty")]),
        (Json, "{\"id\":\"a\",\n\t\"effect\":\"allow\",\n}", &[(2, 18, "trailing comma")]),
        (Json, "{“id”:\"a\"}", &[(1, 2, "`“` is a curly quote")]),
        (Json, "{\"id\":“a”}", &[(1, 7, "`“` is a curly quote")]),
        (Json, "{\"id\":\"a\"", &[(1, 9, "the text ends inside an object")]),
        (Json, &lists, &[(1, 1_000_000, "the text ends inside a list")]),
        (Json, &objects, &[(1, 1_000_000, "the text ends inside a value")]),
        (
            Json,
            "{\"id\":\"a\",\"id\":\"a\",\"effect\":\"deny\",\"principal\":\"*\",\"actions\":[\"secrets:*\"],\"resources\":\"*\"}",
            &[(1, 11, "`id` is set twice")],
        ),
        (Json, "[1]", &[(1, 2, "a policy: expected an object")]),
    ];
    let mut seen = Vec::new();
    for (language, text, expected) in cases {
        let start = std::time::Instant::now();
        let errors = read(*language, text).err().unwrap_or_default();
        let found: Vec<_> = errors.iter().map(|fault| (fault.line, fault.column, &*fault.text)).collect();
        let same = found.len() == expected.len()
            && found.iter().zip(*expected).all(|(found, expected)| {
                (found.0, found.1) == (expected.0, expected.1) && found.2.starts_with(expected.2)
            });
        if !same {
            seen.push(format!("{:?} {}: {found:#?}", start.elapsed(), text.chars().take(160).collect::<String>()));
        }
    }
    assert!(seen.is_empty(), "{}", seen.join("\n"));
}

#[test]
fn warns_about_suspicious_rules() {
    let cases: &[(&str, &str)] = &[
        (
            "permit (principal in Keyward::Group::\"acme|ops\", action, resource)",
            "this permits more than metadata on every secret",
        ),
        (
            "permit (principal, action == Keyward::Action::\"destroy\", resource in Keyward::Folder::\"acme|keyward+kv2://secret/a/\")",
            "this permits `destroy` without a ticket",
        ),
        ("forbid (principal, action, resource)", "this does not apply to `policy_read`"),
        (
            "forbid (principal == Keyward::User::\"alice\", action == Keyward::Action::\"read\", resource)",
            "`Keyward::User::\"alice\"` matches nothing in this tenant",
        ),
        ("permit (principal, action == Keyward::Action::\"list\", resource)", ""),
    ];
    for (rule, expected) in cases {
        let document = cedar(&format!("@id(\"a\") {rule};"));
        let found = document.warnings().first().map_or("", |warning| &*warning.text);
        assert!(
            found.starts_with(expected) && found.is_empty() == expected.is_empty(),
            "{rule}: {:?}",
            document.warnings()
        );
    }
    assert_eq!(cedar(EXAMPLES).warnings(), []);
}

#[test]
fn large_documents_are_rejected_with_bounded_errors() {
    let rules = "@id(\"\")permit(principal,action,resource);".repeat(25_000);
    let members = format!("{{{}\"id\":1}}", "\"a\":1,".repeat(140_000));
    let space = format!("{}x", "\u{a0}\n".repeat(300_000));
    for (language, text) in [(Cedar, &rules), (Json, &members), (Cedar, &space), (Json, &space)] {
        let errors = read(language, text).unwrap_err();
        assert!((1..=ERRORS_MAX + 10).contains(&errors.len()), "{} faults", errors.len());
    }
    assert!(read(Cedar, &" ".repeat(DOCUMENT_BYTES_MAX + 1)).unwrap_err()[0].text.contains("is too large"));
}

#[test]
fn expansion_matches_compiled_size() {
    let json = r#"[{"id":"a","effect":"deny","principals":["group:a","user:b"],"actions":["secrets:read"],
        "resources":["a/*","b","c#k"],"conditions":{"purpose":"pay"}},
        {"id":"b","effect":"deny","principal":"*","actions":["secrets:read"],"resources":"*"}]"#;
    for (language, text, repeated) in [(Json, json, 5 * 18), (Cedar, EXAMPLES, 0)] {
        let expansion = crate::Expansion::of(&crate::Document { name: "test".into(), language, text: text.into() });
        assert_eq!(expansion.rules, read(language, text).unwrap().ids().count());
        assert_eq!(expansion.bytes, text.len() + repeated);
    }
}
