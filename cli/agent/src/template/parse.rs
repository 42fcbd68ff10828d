//! Parses a template, and checks what can be checked without running it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use gotmpl::parse::{Expr, ListNode, Node, Parser, PipeNode};

use super::evaluate::SPECIAL_FORMS;
use super::functions;

pub(super) struct Parsed {
    pub(super) body: ListNode,
    pub(super) defined: BTreeMap<String, ListNode>,
    /// The strings and field names in the template. Messages may show them, since they come from no secret.
    pub(super) literals: BTreeSet<String>,
    /// Those of them that are the path of a `writeToFile`.
    pub(super) written_paths: Vec<PathBuf>,
}

/// The names and string literals in a template, collected for [`Parsed`].
#[derive(Default)]
struct Names {
    literals: BTreeSet<String>,
    written_paths: Vec<PathBuf>,
}

pub(super) fn parse(name: &str, text: &str, left: &str, right: &str) -> Result<Parsed, String> {
    let tree = Parser::with_name(Some(name), text, left, right).and_then(Parser::parse);
    let (body, definitions) = tree.map_err(|error| error.to_string())?;
    if !is_balanced(text, left, right) {
        return Err(format!("{name}: an `end` is missing, or an `end` or `else` closes nothing"));
    }

    let mut defined = BTreeMap::new();
    let mut names = Names::default();
    check_list(&body, &mut names)?;

    for definition in definitions {
        check_list(&definition.body, &mut names)?;
        if !definition.body.is_empty_tree() || !defined.contains_key(definition.name.as_str()) {
            defined.insert(definition.name.to_string(), definition.body);
        }
    }

    Ok(Parsed { body, defined, literals: names.literals, written_paths: names.written_paths })
}

/// Checks that blocks are balanced. The library silently stops at an extra `end`, and treats end of input as a missing
/// one. In both cases a marker appended to the text is not the last top-level node.
fn is_balanced(text: &str, left: &str, right: &str) -> bool {
    const LAST: &str = "\u{1}the end";
    let marked = format!("{text}{LAST}");
    let tree = Parser::new(&marked, left, right).and_then(Parser::parse);
    tree.is_ok_and(|(body, _)| matches!(body.nodes.last(), Some(Node::Text(last)) if last.text.ends_with(LAST)))
}

fn check_list(list: &ListNode, names: &mut Names) -> Result<(), String> {
    list.nodes.iter().try_for_each(|node| match node {
        Node::List(list) => check_list(list, names),
        Node::Action(action) => check_pipeline(&action.pipe, names),
        Node::If(branch) | Node::With(branch) | Node::Range(branch) => {
            check_pipeline(&branch.pipe, names)?;
            [&branch.body].into_iter().chain(&branch.else_body).try_for_each(|list| check_list(list, names))
        }
        Node::Template(call) => call.pipe.iter().try_for_each(|pipe| check_pipeline(pipe, names)),
        Node::Text(_) | Node::Define(_) | Node::Break(_) | Node::Continue(_) => Ok(()),
    })
}

fn check_pipeline(pipe: &PipeNode, names: &mut Names) -> Result<(), String> {
    for command in &pipe.commands {
        if let [Expr::Identifier(_, function), Expr::String(_, path), ..] = &command.args[..]
            && function.as_str() == "writeToFile"
        {
            names.written_paths.push(path.to_string().into());
        }
    }
    pipe.commands.iter().flat_map(|command| &command.args).try_for_each(|operand| check_operand(operand, names))
}

fn check_operand(operand: &Expr, names: &mut Names) -> Result<(), String> {
    match operand {
        Expr::Identifier(at, name) if !SPECIAL_FORMS.contains(&name.as_str()) && functions::find(name).is_none() => {
            return Err(format!("the function `{name}` is not supported (line {})", at.line));
        }
        Expr::String(_, text) => names.literals.extend([text.to_string()]),
        Expr::Field(_, fields) | Expr::Variable(_, _, fields) => {
            names.literals.extend(fields.iter().map(ToString::to_string));
        }
        Expr::Chain(_, inner, fields) => {
            names.literals.extend(fields.iter().map(ToString::to_string));
            check_operand(inner, names)?;
        }
        Expr::Pipe(_, pipe) => check_pipeline(pipe, names)?,
        _ => {}
    }
    Ok(())
}
