//! Checks that every value in `docs/reference/limits.md` equals the constant that its row names.
//!
//! A row is `| limit | value | beyond it | `CONSTANT` |`. The value is a whole number with an optional unit of size or
//! time. If several constants have the name, one of them must match.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

const HEADER: &str = "| limit | value | beyond it | constant |";
const SEPARATOR: &str = "|---|---|---|---|";
const SECOND_MS: u128 = 1000;
const DAY_MS: u128 = 86_400 * SECOND_MS;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Value {
    /// A count, or a size in bytes.
    Number(u128),
    Milliseconds(u128),
}

/// The constants of one source file: the expression of each, by name.
type Constants = BTreeMap<String, Vec<String>>;

#[test]
fn documented_limits_equal_their_constants() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let mut files = Vec::new();
    collect(root, &mut files);
    let page = fs::read_to_string(root.join("docs/reference/limits.md")).unwrap();
    let rows: Vec<_> = page
        .lines()
        .map(str::trim)
        .filter(|line| line.starts_with('|') && ![HEADER, SEPARATOR].contains(line))
        .collect();
    assert!(rows.len() > 50, "the page has only {} rows", rows.len());
    let errors: Vec<_> =
        rows.iter().filter_map(|row| check(row, &files).err().map(|error| format!("{row}\n    {error}"))).collect();
    assert!(errors.is_empty(), "docs/reference/limits.md differs from the code:\n{}", errors.join("\n"));
}

#[test]
fn evaluates_products_shifts_durations_and_units() {
    let files = [constants(
        "pub(crate) const ALL_MAX: u64 = 65_536;\nconst PART_MAX: u64 = ALL_MAX / 16; // of one token\n\
         const SAFE_MAX: u64 = (1 << 53) - 1;\nconst BODIES_KIB_MAX: usize = 2 * 256 << 10;\n\
         const WAIT: Duration =\n    Duration::from_secs(15 * 60);\nconst TTL_S_MAX: i64 = 768 * 3600;",
    )];
    for (value, name) in [
        ("4,096", "PART_MAX"),
        ("64 KiB", "ALL_MAX"),
        ("9,007,199,254,740,991", "SAFE_MAX"),
        ("512 MiB", "BODIES_KIB_MAX"),
        ("15 minutes", "WAIT"),
        ("32 days", "TTL_S_MAX"),
    ] {
        assert_eq!(check(&format!("| a | {value} | b | `{name}` |"), &files), Ok(()));
    }
}

#[test]
fn rejects_wrong_and_unreadable_rows() {
    let files = [constants("const A: usize = 5;\nconst B: usize = f(5);\n// const C: usize = 5;")];
    for row in [
        "| a | 6 | b | `A` |",
        "| a | 5 seconds | b | `A` |",
        "| a | 5 apples | b | `A` |",
        "| a | five | b | `A` |",
        "| a | 5 | b | A |",
        "| a | 5 | `A` |",
        "| a | 5 | | `A` |",
        "| a | 5 | b | `B` |",
        "| a | 5 | b | `C` |",
    ] {
        assert!(check(row, &files).is_err(), "{row}");
    }
}

fn check(row: &str, files: &[Constants]) -> Result<(), String> {
    let cells: Vec<_> = row.trim_matches('|').split('|').map(str::trim).collect();
    let [_, value, _, name] = cells[..] else { return Err("expected four cells".into()) };
    if cells.contains(&"") {
        return Err("a cell is empty".into());
    }
    let name = name.strip_prefix('`').and_then(|name| name.strip_suffix('`')).ok_or("expected `CONSTANT`")?;
    let documented = parse_value(value).ok_or("expected a whole number with an optional unit")?;
    let mut found = Vec::new();
    for file in files {
        for expression in file.get(name).into_iter().flatten() {
            if evaluate(name, expression, file) == Some(documented) {
                return Ok(());
            }
            found.push(expression);
        }
    }
    Err(if found.is_empty() { "no such constant".into() } else { format!("the code has {found:?}") })
}

/// Reads the constants of every Rust file below `directory`, except those of tests and build output.
fn collect(directory: &Path, files: &mut Vec<Constants>) {
    for entry in fs::read_dir(directory).unwrap() {
        let entry = entry.unwrap();
        let name = entry.file_name().to_string_lossy().into_owned();
        if name.starts_with('.') || ["target", "tests", "tests.rs", "benches", "fuzz"].contains(&name.as_str()) {
            continue;
        }
        if entry.file_type().unwrap().is_dir() {
            collect(&entry.path(), files);
        } else if name.ends_with(".rs") {
            files.push(constants(&fs::read_to_string(entry.path()).unwrap()));
        }
    }
}

fn constants(source: &str) -> Constants {
    let mut constants = Constants::new();
    for (at, keyword) in source.match_indices("const ") {
        let visibility = source[..at].rsplit('\n').next().unwrap().trim();
        let statement = source[at + keyword.len()..].split(';').next().unwrap();
        if (visibility.is_empty() || visibility.starts_with("pub"))
            && let Some((name, rest)) = statement.split_once(':')
            && let Some((_, expression)) = rest.split_once('=')
        {
            constants.entry(name.to_owned()).or_default().push(expression.trim().to_owned());
        }
    }
    constants
}

/// Parses a value of the page, such as `10,000`, `32 MiB` or `5 minutes`.
fn parse_value(text: &str) -> Option<Value> {
    let (number, unit) = text.split_once(' ').unwrap_or((text, ""));
    let number: u128 = number.replace(',', "").parse().ok()?;
    Some(match unit {
        "" | "bytes" => Value::Number(number),
        "KiB" => Value::Number(number << 10),
        "MiB" => Value::Number(number << 20),
        "GiB" => Value::Number(number << 30),
        "ms" => Value::Milliseconds(number),
        "second" | "seconds" => Value::Milliseconds(number * SECOND_MS),
        "minute" | "minutes" => Value::Milliseconds(number * 60 * SECOND_MS),
        "hour" | "hours" => Value::Milliseconds(number * 3600 * SECOND_MS),
        "day" | "days" => Value::Milliseconds(number * DAY_MS),
        _ => return None,
    })
}

/// Evaluates a constant. One that is not a `Duration` takes its unit from a word of its name, as `TTL_S_MAX` does.
fn evaluate(name: &str, expression: &str, file: &Constants) -> Option<Value> {
    let (unit, number) = match expression.split_once("Duration::from_") {
        Some(("" | "std::time::", call)) => call.split_at(call.find('(')?),
        _ => (
            name.split('_').find(|word| ["S", "SECONDS", "MS", "DAYS", "KIB"].contains(word)).unwrap_or(""),
            expression,
        ),
    };
    let number = arithmetic(number, file)?;
    Some(match unit {
        "" => Value::Number(number),
        "KIB" => Value::Number(number << 10),
        "MS" | "millis" => Value::Milliseconds(number),
        "S" | "SECONDS" | "secs" => Value::Milliseconds(number * SECOND_MS),
        "mins" => Value::Milliseconds(number * 60 * SECOND_MS),
        "hours" => Value::Milliseconds(number * 3600 * SECOND_MS),
        "DAYS" => Value::Milliseconds(number * DAY_MS),
        _ => return None,
    })
}

/// Evaluates whole numbers, constants of the same file, parentheses, `<<`, `+`, `-`, `*` and `/`.
fn arithmetic(expression: &str, file: &Constants) -> Option<u128> {
    let expression = expression.trim();
    // Split at the last operator of the lowest precedence outside parentheses.
    for operators in [&["<<"][..], &["+", "-"], &["*", "/"]] {
        let mut depth = 0;
        for (at, character) in expression.char_indices().rev() {
            depth += i32::from(character == ')') - i32::from(character == '(');
            let operator = operators.iter().find(|operator| depth == 0 && expression[at..].starts_with(**operator));
            let Some(&operator) = operator else { continue };
            let left = arithmetic(&expression[..at], file)?;
            let right = arithmetic(&expression[at + operator.len()..], file)?;
            return match operator {
                "<<" => left.checked_shl(right.try_into().ok()?),
                "+" => left.checked_add(right),
                "-" => left.checked_sub(right),
                "*" => left.checked_mul(right),
                _ => left.checked_div(right),
            };
        }
    }
    if let Some(inner) = expression.strip_prefix('(') {
        return arithmetic(inner.strip_suffix(')')?, file);
    }
    match file.get(expression) {
        Some(definitions) => arithmetic(definitions.first()?, file),
        None => expression.replace('_', "").parse().ok(),
    }
}
