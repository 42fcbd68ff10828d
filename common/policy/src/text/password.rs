//! Password policies: a length, and character sets with a minimum count for each.

use std::collections::BTreeSet;

use keyward_model::text::without_mark;
use keyward_model::{Entropy, Secret};

use super::node::{Item, Node, Value};
use super::{Origin, hcl, json, quote};

/// Maximum size of a password policy, in bytes.
const TEXT_BYTES_MAX: usize = 16 << 10;
/// Minimum and maximum password length, in characters.
const LENGTH_MIN: usize = 4;
const LENGTH_MAX: usize = 100;
/// Maximum number of distinct characters across all sets.
const CHARACTERS_MAX: usize = 256;

/// A password policy that is known to be satisfiable.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PasswordPolicy {
    length: usize,
    rules: Vec<Charset>,
    /// The union of all sets; never empty.
    alphabet: Vec<char>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Charset {
    /// Never empty.
    characters: Vec<char>,
    min_chars: usize,
}

impl PasswordPolicy {
    /// Parses HCL or JSON. Unknown keys are rejected, because a misspelt `min-chars` would silently weaken passwords.
    ///
    /// # Errors
    /// The message for the client.
    pub fn parse(text: &str) -> Result<Self, String> {
        let policy = Self::read(text).map_err(|reason| format!("invalid password policy: {reason}"))?;
        if !(LENGTH_MIN..=LENGTH_MAX).contains(&policy.length) {
            return Err(format!("passwords must be between {LENGTH_MIN} and {LENGTH_MAX} characters"));
        }
        Ok(policy)
    }

    /// Draws the required characters from their sets and the rest from all sets, in random order.
    pub fn generate(&self, entropy: &dyn Entropy) -> Secret<String> {
        let required = self.rules.iter().flat_map(|rule| std::iter::repeat_n(&rule.characters, rule.min_chars));
        let mut sets: Vec<_> = required.collect();
        sets.resize(self.length, &self.alphabet);
        let mut password = Secret::new(String::with_capacity(self.length * size_of::<char>()));
        while !sets.is_empty() {
            let set = sets.swap_remove(random_below(sets.len(), entropy));
            password.expose_mut().push(set[random_below(set.len(), entropy)]);
        }
        password
    }

    fn read(text: &str) -> Result<Self, String> {
        if text.len() > TEXT_BYTES_MAX {
            return Err(format!("the text is longer than {TEXT_BYTES_MAX} bytes"));
        }

        let text = without_mark(text);
        let parse = if text.trim_start().starts_with('{') { json::parse } else { hcl::parse };
        let mut length = 0;
        let mut rules = Vec::new();
        for item in parse(text, Origin::New)? {
            match (item.keys.join(" ").as_str(), &item.value.value) {
                ("length", _) => length = number(&item.value)?,
                ("rule charset", _) => rules.push(charset(&item)?),
                ("rule", Value::Object(inner)) if inner.iter().all(|rule| rule.keys == ["charset"]) => {
                    rules.extend(inner.iter().map(charset).collect::<Result<Vec<_>, _>>()?);
                }
                (other, _) => return Err(format!("{} is neither `length` nor `rule \"charset\"`", quote(other))),
            }
        }

        let alphabet = distinct(rules.iter().flat_map(|rule| rule.characters.iter().copied()));
        let min_chars: usize = rules.iter().map(|rule| rule.min_chars).sum();
        match alphabet.len() {
            0 => Err("no charset specified".into()),
            count if count > CHARACTERS_MAX => Err(format!("the charsets have more than {CHARACTERS_MAX} characters")),
            _ if min_chars > length => {
                Err(format!("the rules require {min_chars} characters, but the length is {length}"))
            }
            _ => Ok(Self { length, rules, alphabet }),
        }
    }
}

fn charset(rule: &Item) -> Result<Charset, String> {
    let Value::Object(items) = &rule.value.value else { return Err(rule.value.error("a rule must be a block")) };
    let mut characters = Vec::new();
    let mut min_chars = 0;
    for item in items {
        match (item.keys.join(" ").as_str(), &item.value.value) {
            ("charset", Value::Text(text)) => characters = distinct(text.chars()),
            ("min-chars", _) => min_chars = number(&item.value)?,
            (other, _) => return Err(format!("{} is neither the string `charset` nor `min-chars`", quote(other))),
        }
    }

    if characters.is_empty() || characters.iter().any(|character| character.is_control()) {
        return Err(rule.value.error("a rule needs a charset of printable characters"));
    }
    Ok(Charset { characters, min_chars })
}

fn number(node: &Node) -> Result<usize, String> {
    let parsed = match &node.value {
        Value::Number(text) | Value::Text(text) => text.parse::<u16>().ok(),
        _ => None,
    };
    parsed.map(usize::from).ok_or_else(|| node.error(&format!("expected a number from 0 to {LENGTH_MAX}")))
}

fn distinct(characters: impl Iterator<Item = char>) -> Vec<char> {
    characters.collect::<BTreeSet<_>>().into_iter().collect()
}

/// Returns a uniform random number below `bound`, which must be from 1 to 256.
fn random_below(bound: usize, entropy: &dyn Entropy) -> usize {
    loop {
        let mut byte = [0];
        entropy.fill(&mut byte);
        // Bytes from the last multiple of `bound` on would favour small numbers.
        if usize::from(byte[0]) < 256 - 256 % bound {
            return usize::from(byte[0]) % bound;
        }
    }
}
