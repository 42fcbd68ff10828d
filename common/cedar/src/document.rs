//! Rule documents and their compiled form.

use std::sync::Arc;

use keyward_model::OrderBy as _;
use serde::{Deserialize, Serialize};

use crate::builtin::builtin_schema;
use crate::rule::Rule;
use crate::source::{Source, statements};
use crate::{Bindings, cedar_text, json, unsatisfiable};

/// Maximum size of a document, in bytes.
pub const DOCUMENT_BYTES_MAX: usize = 1 << 20;
/// Maximum number of rules in a document. Each takes about 10 kB.
const RULES_MAX: usize = 10_000;
/// Maximum number of errors reported at once.
pub(crate) const ERRORS_MAX: usize = 100;

/// A named source text of rules.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Document {
    /// The document's name.
    pub name: String,
    /// The language of the text.
    pub language: Language,
    /// The source text.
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
    /// Measures a document without compiling it, in time linear in its text. Errors are left to [`Compiled::read`].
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

/// The language of a document.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Language {
    /// JSON policies: one, or a list.
    Json,
    /// The Cedar language.
    Cedar,
}

/// An error or warning about a document.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, thiserror::Error)]
#[error("line {line}, column {column}: {text}")]
pub struct RuleDiagnostic {
    /// The line, starting at 1.
    pub line: u32,
    /// The column in characters, starting at 1.
    pub column: u32,
    /// The message.
    pub text: String,
}

/// A resource shorthand and the URI that it resolved to.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct ResolvedResource {
    /// `prod/payments/*`
    pub given: String,
    /// `keyward+kv2://secret/prod/payments/*`
    pub read_as: String,
}

/// The information needed to resolve names in a document.
#[derive(Clone, Copy)]
pub struct CompileContext<'a> {
    /// The tenant that owns the rules.
    pub tenant: &'a str,
    /// The revision of the rule set that the document belongs to. Recorded in JSON policies; it does not affect
    /// decisions.
    pub revision: u64,
    /// Returns the URI scheme of the tenant's mount with this name, such as `keyward+kv2`.
    pub scheme_of: &'a dyn Fn(&str) -> Option<String>,
}

/// A compiled document. It is immutable, so that many rule sets can share it.
pub struct Compiled {
    pub(crate) name: Arc<str>,
    pub(crate) rules: Vec<LocatedRule>,
    bindings: Bindings,
    warnings: Vec<RuleDiagnostic>,
    resolved_resources: Vec<ResolvedResource>,
}

impl Compiled {
    /// The engines that it names and that rules of format 12 did not know, sorted.
    pub fn later_engines(&self) -> Vec<String> {
        let named = self.rules.iter().flat_map(|located| located.rule.engines.later());
        named.collect::<std::collections::BTreeSet<_>>().into_iter().map(str::to_owned).collect()
    }

    /// Keeps its permits from opening a [later engine](Self::later_engines) that was not `known` when it was written.
    #[must_use]
    pub fn limited_to(mut self, known: &[String]) -> Self {
        self.rules.retain_mut(|LocatedRule { rule, .. }| {
            if rule.forbids || !rule.engines.has_later() {
                return true;
            }

            // A permit that is shared cannot be limited, so it is dropped.
            let Some(rule) = Arc::get_mut(rule) else { return false };
            rule.engines.limit(known);
            true
        });
        self
    }
}

/// A rule and its position in the document.
pub(crate) struct LocatedRule {
    pub(crate) rule: Arc<Rule>,
    pub(crate) line: u32,
    pub(crate) column: u32,
}

/// The intermediate result of compiling a document.
#[derive(Default)]
pub(crate) struct Draft {
    pub(crate) rules: Vec<LocatedRule>,
    pub(crate) bindings: Bindings,
    pub(crate) errors: Vec<RuleDiagnostic>,
    pub(crate) warnings: Vec<RuleDiagnostic>,
    pub(crate) resolved_resources: Vec<ResolvedResource>,
    pub(crate) was_validated: bool,
}

impl Draft {
    /// Whether to stop compiling because there are too many rules or errors.
    pub(crate) fn is_full(&mut self, source: &Source<'_>, at: usize) -> bool {
        if self.rules.len() >= RULES_MAX {
            self.errors
                .push(source.diagnostic(at, format!("more than {RULES_MAX} rules: split them into several documents")));
        }
        self.errors.len() >= ERRORS_MAX || self.rules.len() >= RULES_MAX
    }
}

impl Compiled {
    /// Compiles a document.
    ///
    /// # Errors
    /// All errors found, in source order.
    pub fn read(document: &Document, compile_context: &CompileContext<'_>) -> Result<Self, Vec<RuleDiagnostic>> {
        Self::read_bound(document, compile_context, Bindings::new())
    }

    /// Like [`Self::read`]. A principal of a JSON policy also matches the entity that it is bound to.
    ///
    /// # Errors
    /// All errors found, in source order.
    pub fn read_bound(
        document: &Document,
        compile_context: &CompileContext<'_>,
        bindings: Bindings,
    ) -> Result<Self, Vec<RuleDiagnostic>> {
        Self::read_into(document, compile_context, Draft { bindings, ..Draft::default() })
    }

    /// Like [`Self::read_bound`], for a document that has passed it before. The Cedar that JSON policies expand to is
    /// not validated again, which takes most of the time.
    ///
    /// # Errors
    /// All errors found, in source order.
    pub fn read_stored(
        document: &Document,
        compile_context: &CompileContext<'_>,
        bindings: Bindings,
    ) -> Result<Self, Vec<RuleDiagnostic>> {
        Self::read_into(document, compile_context, Draft { bindings, was_validated: true, ..Draft::default() })
    }

    fn read_into(
        document: &Document,
        compile_context: &CompileContext<'_>,
        empty: Draft,
    ) -> Result<Self, Vec<RuleDiagnostic>> {
        let source = Source::new(&document.text);
        if document.text.len() > DOCUMENT_BYTES_MAX {
            let text =
                format!("the document is too large: {} bytes, the limit is {DOCUMENT_BYTES_MAX}", document.text.len());
            return Err(vec![source.diagnostic(0, text)]);
        }
        let Some(builtin) = builtin_schema() else {
            return Err(vec![source.diagnostic(0, "cannot parse the built-in schema")]);
        };

        let mut draft = match document.language {
            Language::Cedar => cedar_text::read(builtin, &source, compile_context),
            Language::Json => json::read(builtin, &document.name, &source, compile_context, empty),
        };

        // One error rejects the whole document. Its other rules alone could permit what the faulty one forbids.
        if !draft.errors.is_empty() {
            draft.errors.order_by_key(|fault| (fault.line, fault.column));
            draft.errors.dedup();
            return Err(draft.errors);
        }

        Ok(Self {
            name: Arc::from(document.name.as_str()),
            rules: draft.rules,
            bindings: draft.bindings,
            warnings: draft.warnings,
            resolved_resources: draft.resolved_resources,
        })
    }

    /// The document's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The bindings that it was compiled with.
    pub fn bindings(&self) -> &Bindings {
        &self.bindings
    }

    /// The IDs of its rules, in order.
    pub fn ids(&self) -> impl Iterator<Item = &str> {
        self.rules.iter().map(|located| &*located.rule.id)
    }

    /// Whether the scope of a rule has one of these principals, each written as `id:UUID`.
    pub fn is_for_any(&self, principals: &[String]) -> bool {
        let mut named = self.rules.iter().filter_map(|located| located.rule.scope.principal.entity.as_ref());
        named.any(|entity| principals.iter().any(|principal| principal == entity.id().unescaped()))
    }

    /// The id of the principal in the scope of the first rule, if that names one by its id.
    pub fn principal_id(&self) -> Option<keyward_model::Id> {
        crate::names::id_of(self.rules.first()?.rule.scope.principal.entity.as_ref()?)
    }

    /// Whether a permit's scope is any principal, so that only its conditions say whom it favours.
    pub fn has_open_permit(&self) -> bool {
        let mut open = self.rules.iter().filter(|located| located.rule.scope.principal.entity.is_none());
        open.any(|located| located.rule.policy().effect() == cedar_policy::Effect::Permit)
    }

    /// Whether a rule permits offline copies.
    pub fn permits_offline(&self) -> bool {
        self.rules.iter().any(|located| located.rule.offline.is_some())
    }

    /// Whether a rule has a condition, such as an end.
    pub fn has_conditions(&self) -> bool {
        self.rules.iter().any(|located| located.rule.policy().has_non_scope_constraint())
    }

    /// The conditions, actions and obligations that no request can meet. A change must add none; a stored document
    /// stays in force.
    pub fn unsatisfiable(&self) -> Vec<RuleDiagnostic> {
        // The rules of one JSON policy share their position, conditions, actions and obligations.
        let policies = self.rules.chunk_by(|one, other| (one.line, one.column) == (other.line, other.column));
        let of_policy = |&LocatedRule { ref rule, line, column }: &LocatedRule| {
            unsatisfiable::of(rule).into_iter().map(move |text| RuleDiagnostic { line, column, text })
        };
        policies.filter_map(<[_]>::first).flat_map(of_policy).take(ERRORS_MAX).collect()
    }

    /// Warnings about rules that are valid but probably unintended.
    pub fn warnings(&self) -> &[RuleDiagnostic] {
        &self.warnings
    }

    /// The resource shorthands and the URIs that they resolved to.
    pub fn resolved_resources(&self) -> &[ResolvedResource] {
        &self.resolved_resources
    }
}

impl std::fmt::Debug for Compiled {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Compiled").field("name", &self.name).field("ids", &self.ids().collect::<Vec<_>>()).finish()
    }
}
