//! The server's sentences on a page. The server puts names and commands between backticks, as a terminal shows them.

use std::fmt::Display;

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
pub(crate) struct Piece {
    pub(crate) text: String,
    /// The text stood between backticks.
    pub(crate) is_code: bool,
}

/// A text with paths in place of URIs, and without the backticks around names. It may contain users' words.
pub(crate) fn plain(text: impl Display) -> String {
    split(&with_paths(&text.to_string())).into_iter().map(|piece| piece.text).collect()
}

/// Like [`plain`], for a sentence of the server. Its advice names the console's pages in place of commands and flags.
pub(crate) fn prose(text: impl Display) -> String {
    pieces(&text.to_string()).into_iter().map(|piece| piece.text).collect()
}

/// The pieces of [`prose`], for a page that sets names apart.
pub(crate) fn pieces(text: &str) -> Vec<Piece> {
    let mut pieces: Vec<Piece> = Vec::new();
    for piece in split(&with_paths(&without_terminal_advice(text))) {
        let field = || FIELDS.iter().find(|(field, _)| *field == piece.text).map(|(_, words)| *words);
        let elsewhere = || has_no_page(&piece.text).then_some(COMMAND_LINE);
        let Some(words) = place(&piece.text).or_else(field).or_else(elsewhere).filter(|_| piece.is_code) else {
            pieces.push(piece);
            continue;
        };

        if let Some(before) = pieces.last_mut() {
            before.text = leading_to(&before.text, words);
        }
        pieces.push(Piece { text: words.to_owned(), is_code: false });
    }
    pieces
}

/// The commands for which [`pieces`] only names the command line, since no page can take their step.
pub(crate) fn commands(text: &str) -> Vec<String> {
    let quoted = split(&without_terminal_advice(text)).into_iter().filter(|piece| piece.is_code);
    quoted.map(|piece| piece.text).filter(|command| has_no_page(command)).collect()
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

fn has_no_page(command: &str) -> bool {
    command.starts_with("keyward ") && place(command).is_none() && !PROGRAMS.iter().any(|start| begins(command, start))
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

/// Leaves out each clause that advises a flag, and each alternative that no page offers. The first clause of a sentence
/// states the fact, and stays.
fn without_terminal_advice(text: &str) -> String {
    let mut kept = String::new();
    let mut separator = "";
    let mut rest = text;
    loop {
        let end = rest.as_bytes().windows(2).position(|pair| matches!(pair, [b';' | b':' | b'.', b' ']));
        let (clause, after) = rest.split_at(end.unwrap_or(rest.len()));
        if !matches!(separator, "; " | ": ") {
            kept.extend([separator, clause]);
        } else if !advises_flag(clause) {
            kept.extend([separator, without_alternative(clause)]);
        }

        let Some((next, tail)) = after.split_at_checked(2) else { return kept };
        separator = next;
        rest = tail;
    }
}

/// Leaves out the last way that a clause advises, if it is the only one that needs a terminal.
fn without_alternative(clause: &str) -> &str {
    let needs_terminal = |way: &str| split(way).iter().any(|piece| piece.is_code && has_no_page(&piece.text));
    match clause.rsplit_once(", or ") {
        Some((others, last)) if needs_terminal(last) && !needs_terminal(others) => others,
        _ => clause,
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
            assert_eq!(prose(sentence), shown);
        }
    }

    #[test]
    fn a_command_without_a_page_is_no_part_of_a_sentence() {
        let leak =
            "it leaked: store a new one, or accept the risk with `keyward kv metadata patch -custom-metadata=a=b c`";
        assert_eq!(prose(leak), "it leaked: store a new one");
        assert!(commands(leak).is_empty());

        let only_way = "it has no versions: upgrade the mount with `keyward kv enable-versioning`";
        assert_eq!(prose(only_way), "it has no versions: upgrade the mount on the command line");
        assert_eq!(commands(only_way), ["keyward kv enable-versioning"]);
        assert_eq!(prose("first run `keyward a-future-command`"), "first use the command line");
    }

    #[test]
    fn the_words_of_a_user_stay() {
        assert_eq!(plain("read `keyward+kv2://kv/a%20b` now"), "read kv/a b now");
        assert_eq!(plain("secret/`prod`/a, and ` alone"), "secret/`prod`/a, and ` alone");
        assert_eq!(plain("please: run `keyward undo` -force"), "please: run keyward undo -force");
    }
}
