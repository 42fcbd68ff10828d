//! Dotted paths into a JSON body: `data.keys.0`, `data.*.created_time`.

use serde_json::{Map, Value};

/// Returns the value at a dotted path. Numbers index arrays.
pub fn dig<'a>(value: &'a Value, path: &str) -> Option<&'a Value> {
    path.split('.').try_fold(value, |value, part| match value {
        Value::Array(items) => items.get(part.parse::<usize>().ok()?),
        other => other.get(part),
    })
}

/// Like [`dig`], but returns `null` if there is no value.
pub fn at<'a>(value: &'a Value, path: &str) -> &'a Value {
    dig(value, path).unwrap_or(&Value::Null)
}

/// Calls `act` with each object and key that the path matches. `*` matches every key or array item; arrays are also
/// traversed implicitly.
fn each(value: &mut Value, parts: &[&str], act: &mut impl FnMut(&mut Map<String, Value>, &str)) {
    let Some((first, rest)) = parts.split_first() else { return };
    match value {
        Value::Array(items) => {
            let parts = if *first == "*" { rest } else { parts };
            items.iter_mut().for_each(|item| each(item, parts, act));
        }
        Value::Object(members) => {
            let keys: Vec<String> = match *first {
                "*" => members.keys().cloned().collect(),
                key => members.contains_key(key).then(|| key.to_owned()).into_iter().collect(),
            };
            for key in keys {
                if rest.is_empty() {
                    act(members, &key);
                } else if let Some(member) = members.get_mut(&key) {
                    each(member, rest, act);
                }
            }
        }
        _ => {}
    }
}

/// Removes the values that the path matches.
pub(super) fn drop(value: &mut Value, path: &str) {
    each(value, &path.split('.').collect::<Vec<_>>(), &mut |members, key| {
        members.remove(key);
    });
}

/// Sorts the arrays that the path matches.
pub(super) fn sort(value: &mut Value, path: &str) {
    each(value, &path.split('.').collect::<Vec<_>>(), &mut |members, key| {
        if let Some(Value::Array(items)) = members.get_mut(key) {
            items.sort_by_cached_key(Value::to_string);
        }
    });
}

/// Returns only the values that the paths match, as `{path: value}`. A path with `*` yields an array.
pub(super) fn keep(value: &Value, paths: &[String]) -> Value {
    let mut out = Map::new();
    for path in paths {
        let mut found = Vec::new();
        let parts: Vec<_> = path.split('.').collect();
        each(&mut value.clone(), &parts, &mut |members, key| found.extend(members.get(key).cloned()));
        if parts.contains(&"*") && !found.is_empty() {
            out.insert(path.clone(), Value::from(found));
        } else if let Some(first) = found.into_iter().next() {
            out.insert(path.clone(), first);
        }
    }
    Value::from(out)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn paths_traverse_wildcards_and_arrays() {
        let body = json!({"a": [{"t": 1, "k": 2}, {"t": 3}], "b": {"x": {"t": 4}, "y": 5}});
        let mut less = body.clone();
        drop(&mut less, "a.t");
        drop(&mut less, "b.*.t");
        assert_eq!(less, json!({"a": [{"k": 2}, {}], "b": {"x": {}, "y": 5}}));
        assert_eq!(
            keep(&body, &["a.t".into(), "a.*.t".into(), "b.y".into(), "b.z".into()]),
            json!({"a.t": 1, "a.*.t": [1, 3], "b.y": 5})
        );
        assert_eq!(dig(&body, "a.1.t"), Some(&json!(3)));
        assert_eq!(at(&body, "a.2.t"), &Value::Null);
    }
}
