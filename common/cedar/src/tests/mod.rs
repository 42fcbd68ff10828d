//! Tests of rule evaluation and document validation.

mod conformance;

mod documents;

mod emergencies;

mod explain;

mod guards;

mod json;

mod kinds;

mod roles;

mod slicing;

mod unsatisfiable;

use std::sync::Arc;

use crate::{CompileContext, Compiled, Document, Language, RuleDiagnostic, RuleSet, TenantState};

/// The example policies of the tenant `acme`.
const EXAMPLES: &str = include_str!("examples.cedar");

fn compile_context() -> CompileContext<'static> {
    CompileContext {
        tenant: "acme",
        revision: 3,
        scheme_of: &|name| (name == "secret").then(|| "keyward+kv2".to_owned()),
    }
}

fn tenant_state(tenant: &str) -> TenantState {
    TenantState { tenant: tenant.to_owned(), suspended: false, strict: true }
}

fn read(language: Language, text: &str) -> Result<Arc<Compiled>, Vec<RuleDiagnostic>> {
    Compiled::read(&Document { name: "test".to_owned(), language, text: text.to_owned() }, &compile_context())
        .map(Arc::new)
}

fn cedar(text: &str) -> Arc<Compiled> {
    read(Language::Cedar, text).unwrap()
}

fn rules(tenant_state: TenantState, texts: &[&str]) -> RuleSet {
    RuleSet::new(tenant_state, &texts.iter().map(|text| cedar(text)).collect::<Vec<_>>())
}
