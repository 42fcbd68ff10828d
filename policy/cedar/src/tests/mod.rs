//! Tests of rule evaluation and document validation.

mod conformance;

mod documents;

mod explain;

mod guards;

mod json;

mod slicing;

use std::sync::Arc;

use crate::{Compiled, Document, Fault, Home, Language, RuleSet, Site};

/// The example policies of the tenant `acme`.
const EXAMPLES: &str = include_str!("examples.cedar");

fn site() -> Site<'static> {
    Site { tenant: "acme", revision: 3, scheme_of: &|name| (name == "secret").then(|| "keyward+kv2".to_owned()) }
}

fn home(tenant: &str) -> Home {
    Home { tenant: tenant.to_owned(), suspended: false, strict: true }
}

fn read(language: Language, text: &str) -> Result<Arc<Compiled>, Vec<Fault>> {
    Compiled::read(&Document { name: "test".to_owned(), language, text: text.to_owned() }, &site()).map(Arc::new)
}

fn cedar(text: &str) -> Arc<Compiled> {
    read(Language::Cedar, text).unwrap()
}

fn rules(home: Home, texts: &[&str]) -> RuleSet {
    RuleSet::new(home, &texts.iter().map(|text| cedar(text)).collect::<Vec<_>>())
}
