//! The egress rules of secrets and folders.
//!
//! An egress rule names a destination to which the server may send a secret for a program that cannot read it. The API
//! replaces a path's whole list, so adding or removing one rule reads the list and writes it back with `cas`.

use std::net::IpAddr;

use http::Uri;
use keyward_api::egress::{Network, Rule, RuleChange, RuleList, RuleQuery, Scheme};
use keyward_api::outcome::Accepted;
use keyward_api::routes::execute::{GET_EGRESS_RULES_AT_PATH, LIST_EGRESS_RULES};
use serde_json::json;

use super::field::{Field, Input, OTHERS};
use super::form::{Form, Scope, Submission};
use super::objects::{List, Row};
use super::{Kind, Target};
use crate::call::Failure;
use crate::context::Context;
use crate::pages::access::listing::text;
use crate::pages::secret::optional;
use crate::paging::ROWS_MAX;
use crate::reply::{Outcome, Page};
use crate::view::{Command, Link, person};

const ADVICE: &str = "An egress rule lets programs use a secret without reading it: the server adds it to their calls.";
const ALLOW: Form = Form {
    id: "allow",
    label: "Allow a destination",
    advice: ADVICE,
    fields: &[
        Field::text("url", "URL")
            .hint("Such as https://api.example.com/v1. The rule covers the paths below it.")
            .required(),
        Field::list("placements", "Where the secret may stand")
            .initial("header:authorization")
            .hint("header:NAME, query:NAME, body:FIELD or path, separated by commas.")
            .required(),
        Field::list("methods", "Methods").hint("Such as GET, POST. Leave it empty for all usual ones."),
        Field::list("cidrs", "Private networks").hint("For a host with a private address, such as 10.0.0.0/8."),
        OTHERS,
    ],
    done: "The destination is allowed.",
    command: "egress allow {name} URL",
    handler: Some(|context, submission| Box::pin(allow(context, submission))),
    ..Form::ACTION
};

pub(super) const KINDS: &[Kind] = &[Kind {
    id: "egress",
    title: "Egress rules",
    folder: "sys/egress",
    allows_slashes: true,
    columns: &[("Changed", "/own/set_at")],
    tab: "egress",
    list: |_| Link::to("egress"),
    forms: &[
        Form { id: "new", scope: Scope::Named("Secret, or folder with a final slash"), ..ALLOW },
        ALLOW,
        Form {
            id: "remove",
            label: "Remove a rule",
            fields: &[Field::text("rule", "Id of the rule").required()],
            done: "The rule is removed.",
            handler: Some(|context, submission| Box::pin(remove(context, submission))),
            ..Form::ACTION
        },
        Form {
            label: "Edit as JSON",
            advice: "This list replaces any that is inherited. It also takes rules for SQL, LDAP and SSH.",
            fields: &[
                Field::new("rules", "Rules", Input::Json).stored_at("/own/rules").required(),
                Field::new("cas", "Version", Input::Hidden).stored_at("/own/version"),
            ],
            handler: Some(|context, submission| Box::pin(replace(context, submission))),
            ..Form::EDIT
        },
        Form {
            label: "Delete all rules",
            advice: "The rules of the nearest enclosing folder then apply, if it has any.",
            done: "The rules of {name} are deleted.",
            ..Form::DELETE
        },
    ],
    ..Kind::DEFAULT
}];

pub(super) async fn list(context: &Context) -> Outcome {
    let target = Target::new("egress", "", "")?;
    let query = RuleQuery { prefix: None, after: context.given("after"), limit: Some(ROWS_MAX) };
    let found = optional(context.call(LIST_EGRESS_RULES.with(&query)).await)?.unwrap_or_default();

    let mut list = List { headings: vec!["Secret or folder", "Hosts", "Set by"], advice: ADVICE, ..List::default() };
    for RuleList { path, rules, set_by, .. } in found.lists {
        let hosts: Vec<_> = rules.into_iter().map(|rule| rule.host).collect();
        let cells = vec![hosts.join(", "), person(set_by)];
        list.rows.push(Row { link: target.named(&path).home(), name: path, cells });
    }

    list.next = context.next_page(found.next);
    let page = Page::new("Egress rules", &list)?.command(Command::new("egress list"));

    // The right depends on the secret, which is not known yet.
    Ok(page.action("Allow a destination", target.link("form").with("do", "new")).reply())
}

async fn allow(context: &Context, mut submission: Submission) -> Outcome {
    let url = text(&submission.take("url"));
    let rule = submission.body.take();
    if let Some(part) = ["scheme", "host", "port", "path_prefix"].into_iter().find(|part| rule.get(*part).is_some()) {
        return Err(Failure::invalid(format!("Give {part} as part of the URL, and not under Advanced.")));
    }

    let has_networks = rule.get("cidrs").is_some();
    let mut rule: Rule =
        keyward_api::parse(&rule).map_err(|error| Failure::invalid(format!("In the rule, {error}.")))?;
    if has_networks {
        rule.network = Network::Private;
    }
    set_destination(&mut rule, &url).ok_or_else(|| {
        Failure::invalid("The URL must begin with https:// or http://, and have no user, query or fragment.")
    })?;

    let mut change = unchanged_rules(context, &submission).await?;
    change.rules.push(rule);
    submission.body = json!(change);
    submission.finish(context).await
}

/// The change that would leave the path's own rules as they are now. A rule with an unknown member is an error.
async fn unchanged_rules(context: &Context, submission: &Submission) -> Result<RuleChange, Failure> {
    let own = context.call(GET_EGRESS_RULES_AT_PATH.at([&submission.target.name], &())).await?.own.unwrap_or_default();
    Ok(RuleChange { rules: own.rules, cas: Some(own.version), force: Accepted::NONE })
}

/// Writes the parts of `url` into the rule. Returns `None` if a rule cannot have this URL.
fn set_destination(rule: &mut Rule, url: &str) -> Option<()> {
    let uri: Uri = url.parse().ok()?;
    let host = uri.host()?;
    let (scheme, usual_port) = match uri.scheme_str()? {
        _ if url.contains(['?', '#']) => return None,
        "http" => (Scheme::Http, 80),
        "https" => (Scheme::Https, 443),
        _ => return None,
    };

    rule.port = match uri.authority()?.as_str().strip_prefix(host)? {
        "" => usual_port,
        port => port.strip_prefix(':')?.parse().ok()?,
    };
    rule.host = host.trim_matches(['[', ']']).to_lowercase();
    rule.host_ip = rule.host.parse::<IpAddr>().is_ok();
    rule.scheme = Some(scheme);
    rule.path_prefix = Some(uri.path().to_owned());
    Some(())
}

async fn remove(context: &Context, mut submission: Submission) -> Outcome {
    let id = text(&submission.take("rule"));
    let mut change = unchanged_rules(context, &submission).await?;
    if change.rules.iter().all(|rule| rule.id != id) {
        let ids: Vec<_> = change.rules.iter().map(|rule| rule.id.as_str()).collect();
        return Err(Failure::invalid("This path has no such rule.").with_hint(ids.join(", ")));
    }

    change.rules.retain(|rule| rule.id != id);
    submission.body = json!(change);
    submission.finish(context).await
}

async fn replace(context: &Context, mut submission: Submission) -> Outcome {
    if submission.body.get("rules").is_none() {
        return Err(Failure::invalid("Nothing has changed, so there is nothing to save."));
    }
    submission.body["cas"] = submission.body["cas"].as_u64().unwrap_or(0).into();
    submission.finish(context).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_part_of_a_url_is_dropped() {
        let mut rule = Rule::default();
        assert!(set_destination(&mut rule, "https://API.example.com:8443/v1").is_some());
        assert_eq!(json!([rule.host, rule.port, rule.path_prefix]), json!(["api.example.com", 8443, "/v1"]));
        for url in
            ["a.example", "ftp://a.example", "https://u@a.example", "https://a.example:99999", "https://a.example/?q"]
        {
            assert!(set_destination(&mut rule, url).is_none(), "{url}");
        }
    }
}
