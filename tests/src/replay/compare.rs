//! Comparison of JSON bodies.

use serde_json::{Number, Value};

/// Adds a line to `out` for each difference between the recorded `want` and `got`.
pub(super) fn differences(want: &Value, got: &Value, at: &str, out: &mut Vec<String>) {
    each_difference(want, got, at, &mut |at, want, got| {
        out.push(match (want.map(brief), got.map(brief)) {
            (Some(want), Some(got)) => format!("{at}: {want} recorded, {got} came"),
            (Some(want), None) => format!("{at}: missing, {want} recorded"),
            (None, got) => format!("{at}: {} was not recorded", got.unwrap_or_default()),
        });
    });
}

/// Calls `report` with the place and both values of each difference; `None` is a missing member. Numbers compare by
/// value; booleans never equal numbers.
pub fn each_difference(
    want: &Value,
    got: &Value,
    at: &str,
    report: &mut impl FnMut(&str, Option<&Value>, Option<&Value>),
) {
    match (want, got) {
        (Value::Object(want), Value::Object(got)) => {
            for (name, value) in want {
                match got.get(name) {
                    Some(member) => each_difference(value, member, &format!("{at}.{name}"), report),
                    None => report(&format!("{at}.{name}"), Some(value), None),
                }
            }
            for (name, value) in got.iter().filter(|(name, _)| !want.contains_key(*name)) {
                report(&format!("{at}.{name}"), None, Some(value));
            }
        }
        (Value::Array(want), Value::Array(got)) if want.len() == got.len() => {
            for (index, (want, got)) in want.iter().zip(got).enumerate() {
                each_difference(want, got, &format!("{at}[{index}]"), report);
            }
        }
        (Value::Number(want), Value::Number(got)) if same_number(want, got) => {}
        (want, got) if want == got => {}
        (want, got) => report(at, Some(want), Some(got)),
    }
}

/// Compares integers exactly and other numbers as `f64`.
fn same_number(left: &Number, right: &Number) -> bool {
    let whole = |number: &Number| number.to_string().parse::<i128>().ok();
    match (whole(left), whole(right)) {
        (Some(left), Some(right)) => left == right,
        _ => left.as_f64().zip(right.as_f64()).is_some_and(|(left, right)| left == right),
    }
}

fn brief(value: &Value) -> String {
    value.to_string().chars().take(160).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn count(want: &Value, got: &Value) -> usize {
        let mut out = Vec::new();
        differences(want, got, "", &mut out);
        out.len()
    }

    #[test]
    fn reports_each_difference_once() {
        assert_eq!(count(&json!({"a": 1, "b": [1, 2], "c": null}), &json!({"a": 1.0, "b": [1, 3], "d": null})), 3);
        assert_eq!(count(&json!([1]), &json!([1, 2])), 1);
        assert_eq!(count(&json!(1), &json!(true)), 1);
        assert_eq!(count(&json!(9_007_199_254_740_993_u64), &json!(9_007_199_254_740_992_u64)), 1);
    }
}
