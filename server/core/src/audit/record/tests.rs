use keyward_model::SeededEntropy;

use super::*;
use crate::error::Refusal;

#[test]
fn login_record_has_method_principal_and_outcome() {
    let entropy = SeededEntropy::new(4);
    let base = AuditContext::new(Id::random(&entropy), Timestamp(0), None, "vault");
    let recorded = |principal, token: Option<&str>, outcome, code| {
        let login = Some(Box::new(Login { method: "userpass", principal, counted_as: None }));
        let token = token.map(|accessor| Arc::new(TokenAuditId::of(accessor)));
        let facts = AuditContext { kind: EventKind::AuthSuccess, login, token, ..base.clone() };
        let event = facts.event("r", &entropy, Timestamp(0), outcome, code);
        let subject = event.subject.map(|subject| (subject.kind, subject.id.into_owned()));
        let auth = event.auth.unwrap();
        (event.event, subject, auth.method.into_owned(), auth.token_jti_hash.is_some())
    };
    let (alias, entity) = (|| Some(Principal::Alias("rr1.1.x".into())), Id([7; 16]));
    assert_eq!(
        recorded(Some(Principal::Entity(entity)), Some("accessor"), EventOutcome::Success, None),
        (EventKind::AuthSuccess, Some(("entity", entity.to_uuid())), "userpass".into(), true)
    );
    let refusal = Refusal::LoginFailed("invalid username or password".into());
    assert!(refusal.is_denial());
    for (outcome, code) in [(EventOutcome::Deny, refusal.parts().code), (EventOutcome::Error, "UNAVAILABLE")] {
        let failed = (EventKind::AuthFailure, Some(("alias", "rr1.1.x".into())), "userpass".into(), false);
        assert_eq!(recorded(alias(), None, outcome, Some(code)), failed);
    }
    assert_eq!(recorded(None, None, EventOutcome::Deny, Some("AUTH_FAILED")).1, None);
}

#[test]
fn documented_events_exist() {
    let page = include_str!("../../../../../docs/reference/audit.md");
    let events = page.split("\n## Events\n").nth(1).unwrap().split("\n## ").next().unwrap();
    let named: Vec<_> = events.split('`').filter(|word| word.contains('_') && !word.contains('.')).collect();
    assert!(named.len() > 20, "{named:?}");
    for name in named {
        assert!(EventKind::ALL.iter().any(|kind| kind.name() == name), "{name}");
    }
}
