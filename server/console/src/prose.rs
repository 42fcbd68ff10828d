//! The server's sentences on a page. The server puts names and commands between backticks, as a terminal shows them.

use std::fmt::Display;

use askama::Template;
use keyward_api::wording::with_paths;

/// The first words of a command, and the place in the console that does the same. The first match counts.
const PLACES: &[(&str, &str)] = &[
    ("access allow", "the page Give access"),
    ("access list", "the page Give access"),
    ("access remove", "the page Give access"),
    ("access show", "the page People"),
    ("alias set", "the versions on the page of the secret"),
    ("approvals approve", "the page Approvals"),
    ("approvals config -approvals", "the number of approvals"),
    ("approvals list", "the page Approvals"),
    ("approvals show", "the page Approvals"),
    ("approvals withdraw", "the page Approvals"),
    ("audit search", "the page Audit"),
    ("authz explain", "the page Why denied"),
    ("authz policy", "the page Rules"),
    ("break-glass", "the page Break-glass"),
    ("database", "the page Engines"),
    ("destroy", "Erase in the history of the variable"),
    ("doctor", "the page Cluster"),
    ("egress", "the page Egress rules"),
    ("environments", "the page of the application"),
    ("group", "the page Groups"),
    ("history", "the history of the variable"),
    ("incident contain", "the button End its items"),
    ("incident lift", "the button Lift block"),
    ("incident retry", "the button Retry"),
    ("incident rotate", "the button Rotate"),
    ("incident", "the page Incidents"),
    ("kv copy", "a copy on the page of the secret"),
    ("kv delete", "the button Delete"),
    ("kv patch", "the page of the secret"),
    ("kv put", "the page of the secret"),
    ("kv rollback", "an edit on the page of the secret"),
    ("lease", "the page Leases"),
    ("machine", "the page Machines"),
    ("mfa enrol", "the page of your account"),
    ("mfa reset", "the page People"),
    ("mfa status", "the page of your account"),
    ("mfa verify", "a code of your second factor"),
    ("offboard", "an offboarding on the page Incidents"),
    ("people password", "the page of your account"),
    ("people", "the page People"),
    ("pki rotate", "a new issuer on the page Engines"),
    ("report access", "the page Review"),
    ("report", "the page Reports"),
    ("rotate abort", "Abort on the page of the rotation"),
    ("rotate complete", "Complete on the page of the rotation"),
    ("rotate overdue", "the page Rotations"),
    ("rotate rollback", "Roll back on the page of the rotation"),
    ("rotate schedule", "the page Rotations"),
    ("rotate status", "the page of the rotation"),
    ("secrets list", "the page Mounts"),
    ("secrets store", "the page Mounts"),
    ("set", "the page of the secret"),
    ("tenant", "the page Tenants"),
    ("undo", "the button Undo"),
    ("unset", "Delete in the menu of the variable"),
];

/// The commands that start a program, or that work on a server's machine or while it serves no page. They stay.
const PROGRAMS: [&str; 8] = ["audit verify", "exec", "login", "operator", "run", "server", "ssh", "status"];

/// The words for a command that is in neither list.
const COMMAND_LINE: &str = "the command line";

/// The flags that the server's advice names without a command.
const FLAGS: [&str; 13] = [
    "-fallback",
    "-force",
    "-generate-for",
    "-keep",
    "-key",
    "-orphan",
    "-purpose",
    "-reason",
    "-replace",
    "-reset",
    "-revoked",
    "-until",
    "-version",
];

/// The fields of the API that sentences name, and the console's words for them.
const FIELDS: [(&str, &str); 2] = [("egressOnly", "limit to outgoing calls"), ("read_metadata", "read metadata")];

/// A piece of a sentence.
struct Piece {
    text: String,
    /// The text stood between backticks.
    is_code: bool,
}

impl Piece {
    /// The piece is a command whose step no page can take.
    fn needs_terminal(&self) -> bool {
        self.is_code
            && self.text.starts_with("keyward ")
            && place(&self.text).is_none()
            && !PROGRAMS.iter().any(|start| begins(&self.text, start))
    }
}

/// A sentence as HTML, in which a button unfolds each command that no page can replace. It may stand wherever text may,
/// except in an attribute, a label, a link or a button, which take [`prose_text`].
#[derive(Template)]
#[template(path = "prose.html")]
pub(crate) struct Prose {
    pieces: Vec<Piece>,
    has_names_as_code: bool,
}

impl askama::filters::HtmlSafe for Prose {}

/// A text with paths in place of URIs, and without the backticks around names. It may contain users' words.
pub(crate) fn plain(text: impl Display) -> String {
    split(&with_paths(&text.to_string())).into_iter().map(|piece| piece.text).collect()
}

/// Like [`plain`], for a sentence of the server. Its advice names the console's pages in place of commands and flags.
pub(crate) fn prose(text: impl Display) -> Prose {
    Prose { pieces: pieces(&text.to_string(), true), has_names_as_code: false }
}

/// Like [`prose`], with names set apart as code.
pub(crate) fn prose_with_code(text: impl Display) -> Prose {
    Prose { has_names_as_code: true, ..prose(text) }
}

/// Like [`prose`], for a place that takes only text. A command that no page can replace stays in the sentence.
pub(crate) fn prose_text(text: impl Display) -> String {
    pieces(&text.to_string(), false).into_iter().map(|piece| piece.text).collect()
}

fn pieces(text: &str, folds_commands: bool) -> Vec<Piece> {
    let mut pieces: Vec<Piece> = Vec::new();
    for piece in split(&without_advice_of_flags(text)) {
        // A command keeps its URIs, because it may not take a path.
        let needs_terminal = piece.needs_terminal();
        let piece = if needs_terminal { piece } else { Piece { text: with_paths(&piece.text), ..piece } };

        let field = || FIELDS.iter().find(|(field, _)| *field == piece.text).map(|(_, words)| *words);
        let elsewhere = || (needs_terminal && folds_commands).then_some(COMMAND_LINE);
        let Some(words) = place(&piece.text).or_else(field).or_else(elsewhere).filter(|_| piece.is_code) else {
            pieces.push(piece);
            continue;
        };

        if let Some(before) = pieces.last_mut() {
            before.text = leading_to(&before.text, words);
        }
        pieces.push(Piece { text: words.to_owned(), is_code: false });
        if needs_terminal {
            pieces.push(piece);
        }
    }
    pieces
}

/// A backtick inside a word or path belongs to that name, and stays.
fn split(text: &str) -> Vec<Piece> {
    let mut pieces = Vec::new();
    let mut rest = text;
    loop {
        let opens = |at: &usize| !rest[..*at].ends_with(|c: char| !c.is_whitespace() && !matches!(c, '(' | '"'));
        let start = rest.match_indices('`').map(|(at, _)| at).find(opens);
        let found = start.and_then(|start| Some((&rest[..start], rest[start + 1..].split_once('`')?)));
        let Some((before, (code, after))) = found else {
            pieces.push(Piece { text: rest.to_owned(), is_code: false });
            return pieces;
        };

        pieces.push(Piece { text: before.to_owned(), is_code: false });
        pieces.push(Piece { text: code.to_owned(), is_code: true });
        rest = after;
    }
}

fn place(command: &str) -> Option<&'static str> {
    PLACES.iter().find(|(start, _)| begins(command, start)).map(|(_, place)| *place)
}

fn begins(command: &str, start: &str) -> bool {
    let rest = command.strip_prefix("keyward ").and_then(|words| words.strip_prefix(start));
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(' '))
}

/// The text before a command, with a last word that fits its place.
fn leading_to(text: &str, place: &str) -> String {
    let with = if place.starts_with("the page ") || place == COMMAND_LINE { "on " } else { "with " };
    let endings = [("run ", "use "), ("runs ", "uses "), ("with ", with)];
    let replaced = endings.iter().find_map(|(old, new)| Some(format!("{}{new}", text.strip_suffix(*old)?)));
    replaced.unwrap_or_else(|| text.to_owned())
}

/// Leaves out each clause that advises a flag, unless it has a command that no page can replace. The first clause of a
/// sentence states the fact, and stays.
fn without_advice_of_flags(text: &str) -> String {
    let mut kept = String::new();
    let mut separator = "";
    let mut rest = text;
    loop {
        let end = rest.as_bytes().windows(2).position(|pair| matches!(pair, [b';' | b':' | b'.', b' ']));
        let (clause, after) = rest.split_at(end.unwrap_or(rest.len()));
        let is_first = !matches!(separator, "; " | ": ");
        if is_first || !advises_flag(clause) || split(clause).iter().any(Piece::needs_terminal) {
            kept.extend([separator, clause]);
        }

        let Some((next, tail)) = after.split_at_checked(2) else { return kept };
        separator = next;
        rest = tail;
    }
}

fn advises_flag(clause: &str) -> bool {
    let mut outside_commands = clause.split('`').filter(|part| !part.starts_with("keyward "));
    outside_commands.any(|part| part.split([' ', '=', ',']).any(|word| FLAGS.contains(&word)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advice_names_pages_in_place_of_commands_and_flags() {
        for (sentence, shown) in [
            ("`ann` is blocked: see `keyward incident list -all`", "ann is blocked: see the page Incidents"),
            ("first run `keyward incident retry inc_1`", "first use the button Retry"),
            ("give it with `keyward access allow a -until=1d`", "give it on the page Give access"),
            ("it keeps its end: -until=never lifts it. Done", "it keeps its end. Done"),
            ("it is paused until `keyward operator resume`", "it is paused until keyward operator resume"),
            ("`keyward kv rollback -version=2 -key=NAME a/b` takes it", "an edit on the page of the secret takes it"),
            ("`keyward run` would not start", "keyward run would not start"),
        ] {
            assert_eq!(prose(sentence).to_string(), shown);
            assert_eq!(prose_text(sentence), shown);
        }
    }

    #[test]
    fn a_command_without_a_page_is_folded_and_never_lost() {
        for (sentence, start, command) in [
            ("it leaked: store one, or run `COMMAND`", "it leaked: store one, or use", "keyward kv metadata patch a"),
            ("it is old: upgrade it with `COMMAND`", "it is old: upgrade it on", "keyward kv enable-versioning"),
            ("it waits; add -force, or run `COMMAND`", "it waits; add -force, or use", "keyward write a/b force=true"),
            ("first run `COMMAND`", "first use", "keyward a-future-command keyward+kv2://kv/a"),
        ] {
            let sentence = sentence.replace("COMMAND", command);
            let html = prose(&sentence).to_string();
            let (shown, fold) = html.split_once(" <button").unwrap();
            assert_eq!(shown, format!("{start} the command line"));
            assert!(fold.contains("Show the command") && fold.ends_with(&format!(">{command}</code>")), "{html}");
            assert_eq!(prose_text(&sentence), sentence.replace('`', ""));
        }
    }

    #[test]
    fn markup_stays_text() {
        let html = prose("<b> is `<i>`: run `keyward write <u>`").to_string();
        assert!(["<b>", "<i>", "<u>"].iter().all(|tag| !html.contains(tag)), "{html}");
    }

    #[test]
    fn the_words_of_a_user_stay() {
        assert_eq!(plain("read `keyward+kv2://kv/a%20b` now"), "read kv/a b now");
        assert_eq!(plain("secret/`prod`/a, and ` alone"), "secret/`prod`/a, and ` alone");
        assert_eq!(plain("please: run `keyward undo` -force"), "please: run keyward undo -force");
    }
}
