//! `sys/plugins/catalog`: the built-in secrets engines and auth methods. Keyward runs no external plugins.

use std::collections::BTreeSet;

use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::endpoint::{Act, Endpoint, SYS_READ};
use keyward_core::pipeline::registry::Registry;
use keyward_core::tables::engine::Stands;
use keyward_node::build::PLUGIN_VERSION;
use keyward_policy::Operation;
use keyward_wire::answer::Answer;
use serde_json::json;

/// Vault's plugin types.
const TYPES: [&str; 3] = ["auth", "database", "secret"];

/// Plugin catalog endpoints.
pub const ENDPOINTS: &[Endpoint] = &[
    Endpoint { name: "sys.plugins.catalog", at: "plugins/catalog", act: Act::Now(all), ..SYS_READ },
    Endpoint {
        name: "sys.plugins.list",
        at: "plugins/catalog/*/",
        verbs: &[Operation::List],
        act: Act::Now(list),
        ..SYS_READ
    },
    Endpoint { name: "sys.plugins.read", at: "plugins/catalog/**", act: Act::Now(read), ..SYS_READ },
    Endpoint {
        name: "sys.plugins.change",
        at: "plugins/catalog/**",
        verbs: &[Operation::Update, Operation::Delete],
        act: Act::Now(|_, _| Err(Refusal::malformed("the catalog is fixed: this server runs no external plugins"))),
        ..SYS_READ
    },
];

/// Returns the names of the mountable plugins of this type.
fn names(context: &Context<'_>, of_type: &str) -> BTreeSet<&'static str> {
    let engines = Registry::of(&context.worker.app).engines.iter();
    engines
        .filter(|engine| matches!((of_type, engine.stands), ("auth", Stands::Auth) | ("secret", Stands::Secrets)))
        .map(|engine| engine.elsewhere.map_or(engine.kind, |elsewhere| elsewhere.name))
        .map(|name| if matches!(name, "kv1" | "kv2") { "kv" } else { name })
        .collect()
}

fn all(context: &Context<'_>, _: &str) -> Result<Answer, Refusal> {
    let (mut data, mut detailed) = (json!({}), Vec::new());
    for of_type in TYPES {
        let names = names(context, of_type);
        detailed.extend(names.iter().map(|name| {
            json!({
                "builtin": true,
                "deprecation_status": "supported",
                "name": name,
                "type": of_type,
                "version": PLUGIN_VERSION,
            })
        }));
        data[of_type] = json!(names);
    }
    data["detailed"] = detailed.into();
    Ok(Answer::data(&data))
}

fn list(context: &Context<'_>, of_type: &str) -> Result<Answer, Refusal> {
    if !TYPES.contains(&of_type) {
        return Err(Refusal::UnsupportedOperation);
    }
    keyward_core::pipeline::listing::answer(context, names(context, of_type).into_iter().map(String::from).collect())
}

fn read(context: &Context<'_>, path: &str) -> Result<Answer, Refusal> {
    let found = path.split_once('/').filter(|(of_type, name)| names(context, of_type).contains(*name));
    let (_, name) = found.ok_or(Refusal::Absent)?;
    Ok(Answer::data(&json!({
        "args": null,
        "builtin": true,
        "command": "",
        "deprecation_status": "supported",
        "name": name,
        "sha256": "",
        "version": PLUGIN_VERSION,
    })))
}
