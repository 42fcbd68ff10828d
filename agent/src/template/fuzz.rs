//! The entry point for fuzzing.

use super::context::Context;
use super::secrets::Call;
use super::text::Text;
use super::value::{Kind, Value};
use super::{functions, parse};

/// Uses arbitrary `bytes` as a format of `printf`, a regular expression, a replacement and YAML.
///
/// # Panics
/// An error shows an argument.
pub fn fuzz_parsers(bytes: &[u8]) {
    const SECRET: &str = "hunter2";
    let Ok(parsed) = parse::parse("fuzz", "a", "{{", "}}") else { return };
    let fetch = |_: &Call| Err(String::new());
    let mut context = Context::new(&parsed, &fetch, None);
    let mut call = |name: &str, arguments: &[&Value]| {
        if let Err(why) = functions::call(&mut context, name, arguments.iter().copied().cloned().collect()) {
            assert!(!why.contains(SECRET), "{why}");
        }
    };
    let input = Value::Text(Text::from_bytes(bytes));
    let secret = Value::Text(Text::from_bytes([SECRET.as_bytes(), b" \xc3\xa9\xff"].concat()));
    let map = Value::map(Kind::Plain, [(Text::from_bytes("a"), Value::List([secret.clone(), Value::Null].into()))]);
    for value in [&secret, &Value::Int(-7), &Value::Int(i64::MIN), &Value::Float(1.5e-7), &Value::Bool(true), &map] {
        call("printf", &[&input, value]);
        call("printf", &[&input, &Value::Int(3), value]);
    }
    call("regexReplaceAll", &[&input, &input, &secret]);
    call("parseYAML", &[&input]);
}
