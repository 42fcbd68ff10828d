//! A document: one named text of rules, and what it is read into.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::ground::ground;
use crate::rule::Rule;
use crate::source::{Source, statements};
use crate::{cedar_text, json};

/// The longest text, in bytes.
pub const DOCUMENT_BYTES_MAX: usize = 1 << 20;
/// Most rules of a document. Each takes some 10 kB.
const RULES_MAX: usize = 10_000;
/// Most faults that are told of at once.
pub(crate) const FAULTS_MAX: usize = 100;

/// A text of rules, as people write it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Document {
    /// What it is called.
    pub name: String,
    /// How it is written.
    pub language: Language,
    /// The text.
    pub text: String,
}

/// The size of a document once its JSON policies are expanded. Time and memory for [`Compiled::read`] grow with both numbers.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Expansion {
    /// Rules: one for a Cedar policy, and one for each pair of principal and resource of a JSON policy.
    pub rules: usize,
    /// Bytes of the text, plus those of the conditions and obligations that each further pair repeats.
    pub bytes: usize,
}

impl Expansion {
    /// Measures a document without compiling it, in time linear in its text. Faults are left to [`Compiled::read`].
    pub fn of(document: &Document) -> Self {
        let source = Source::new(&document.text);
        let expanded = match document.language {
            _ if document.text.len() > DOCUMENT_BYTES_MAX => Self::default(),
            Language::Cedar => Self { rules: statements(source.text).len(), bytes: 0 },
            Language::Json => json::expansion(&source),
        };
        expanded.plus(Self { rules: 0, bytes: document.text.len() })
    }

    /// The sum of both.
    #[must_use]
    pub fn plus(self, other: Self) -> Self {
        Self { rules: self.rules.saturating_add(other.rules), bytes: self.bytes.saturating_add(other.bytes) }
    }
}

/// How a document is written.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Language {
    /// JSON policies: one, or a list.
    Json,
    /// The Cedar language.
    Cedar,
}

/// Something wrong with a document, or worth a look.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, thiserror::Error)]
#[error("line {line}, column {column}: {text}")]
pub struct Fault {
    /// From 1.
    pub line: u32,
    /// In characters, from 1.
    pub column: u32,
    /// In words.
    pub text: String,
}

/// How a place was read that was written in short.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Reading {
    /// `prod/payments/*`
    pub given: String,
    /// `keyward+kv2://secret/prod/payments/*`
    pub read_as: String,
}

/// What the names in a document mean.
#[derive(Clone, Copy)]
pub struct Site<'a> {
    /// The tenant whose rules they are.
    pub tenant: &'a str,
    /// The version of the rules that the document is part of. JSON policies note it; it decides nothing.
    pub revision: u64,
    /// The scheme of the tenant's mount of this name, such as `keyward+kv2`.
    pub scheme_of: &'a dyn Fn(&str) -> Option<String>,
}

/// A document ready for sets of rules. It does not change, so that many sets can share it.
pub struct Compiled {
    pub(crate) name: Arc<str>,
    pub(crate) rules: Vec<Placed>,
    warnings: Vec<Fault>,
    readings: Vec<Reading>,
}

/// A rule and where it stands.
pub(crate) struct Placed {
    pub(crate) rule: Arc<Rule>,
    pub(crate) line: u32,
    pub(crate) column: u32,
}

/// What a reader makes of a text.
#[derive(Default)]
pub(crate) struct Draft {
    pub(crate) rules: Vec<Placed>,
    pub(crate) faults: Vec<Fault>,
    pub(crate) warnings: Vec<Fault>,
    pub(crate) readings: Vec<Reading>,
}

impl Draft {
    /// Whether to stop reading, here: there are too many rules, or enough faults.
    pub(crate) fn is_full(&mut self, source: &Source<'_>, at: usize) -> bool {
        if self.rules.len() >= RULES_MAX {
            self.faults.push(source.fault(at, format!("more than {RULES_MAX} rules: make several documents of them")));
        }
        self.faults.len() >= FAULTS_MAX || self.rules.len() >= RULES_MAX
    }
}

impl Compiled {
    /// Reads a document.
    ///
    /// # Errors
    /// All that is wrong with it, in the order of the text.
    pub fn read(document: &Document, site: &Site<'_>) -> Result<Self, Vec<Fault>> {
        let source = Source::new(&document.text);
        if document.text.len() > DOCUMENT_BYTES_MAX {
            let text =
                format!("{} bytes are too many: a document has at most {DOCUMENT_BYTES_MAX}", document.text.len());
            return Err(vec![source.fault(0, text)]);
        }
        let Some(ground) = ground() else { return Err(vec![source.fault(0, "the shipped schema cannot be read")]) };
        let mut draft = match document.language {
            Language::Cedar => cedar_text::read(ground, &source, site),
            Language::Json => json::read(ground, &source, site),
        };
        if draft.faults.is_empty() {
            let name = Arc::from(document.name.as_str());
            Ok(Self { name, rules: draft.rules, warnings: draft.warnings, readings: draft.readings })
        } else {
            draft.faults.sort_by_key(|fault| (fault.line, fault.column));
            draft.faults.dedup();
            Err(draft.faults)
        }
    }

    /// The document's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The ids of its rules, in order.
    pub fn ids(&self) -> impl Iterator<Item = &str> {
        self.rules.iter().map(|placed| &*placed.rule.id)
    }

    /// What works, but is hardly meant.
    pub fn warnings(&self) -> &[Fault] {
        &self.warnings
    }

    /// How places were read that were written in short.
    pub fn readings(&self) -> &[Reading] {
        &self.readings
    }
}

impl std::fmt::Debug for Compiled {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Compiled").field("name", &self.name).field("ids", &self.ids().collect::<Vec<_>>()).finish()
    }
}
