//! The content of a notification.

/// The first parts of the names of events.
pub(crate) const TOPICS: [&str; 6] = ["approval", "break_glass", "channel", "incident", "mfa", "policy"];
/// The most bytes of one field. Longer text is cut.
const FIELD_BYTES_MAX: usize = 2000;
/// The bytes of all fields, after which each further one is cut at [`FIELD_BYTES_MIN`]. Teams takes 28 KB.
const FIELDS_BYTES_MAX: usize = 6000;
const FIELD_BYTES_MIN: usize = 200;
/// The most fields of one notification. Further ones are left out.
const FIELDS_MAX: usize = 16;

/// An event that people should hear of. It must hold no value, token or code.
///
/// ```text
/// Notification::new("break_glass.requested", "Break-glass access was requested")
///     .field("id", id)
///     .field("requester", name)
///     .field("reason", reason)
///     .command(format!("keyward approvals approve {id}"))
/// ```
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Notification {
    pub(crate) event: String,
    pub(crate) title: String,
    pub(crate) fields: Vec<(String, String)>,
    pub(crate) command: Option<String>,
    pub(crate) is_urgent: bool,
}

impl Notification {
    /// `event` is `topic.verb`, such as `approval.requested`. The topics are `break_glass`, `approval` (all other kinds
    /// of the inbox, and its settings), `incident`, `policy` and `mfa`. `title` is a short sentence of the server's own.
    /// Events of the topic `break_glass` are [urgent](Self::urgent).
    pub fn new(event: impl Into<String>, title: impl Into<String>) -> Self {
        let event = event.into();
        let is_urgent = event.starts_with("break_glass.");
        Self { event, title: plain(&title.into(), FIELD_BYTES_MIN), fields: Vec::new(), command: None, is_urgent }
    }

    /// Adds a field, with a name in snake case. Users' text needs no preparation: it is cut and shown as plain text.
    /// An empty value is left out.
    #[must_use]
    pub fn field(mut self, name: &str, value: impl std::fmt::Display) -> Self {
        let left = FIELDS_BYTES_MAX.saturating_sub(self.fields.iter().map(|(_, value)| value.len()).sum());
        let value = plain(&value.to_string(), left.clamp(FIELD_BYTES_MIN, FIELD_BYTES_MAX));
        if !value.is_empty() && self.fields.len() < FIELDS_MAX {
            self.fields.push((name.to_owned(), value));
        }
        self
    }

    /// Adds the command that a reader would run next. It must not contain users' text.
    #[must_use]
    pub fn command(self, command: impl Into<String>) -> Self {
        Self { command: Some(plain(&command.into(), FIELD_BYTES_MIN)), ..self }
    }

    /// Sends it before routine notifications, from a queue that those cannot fill. Not for events that any token can
    /// cause.
    #[must_use]
    pub fn urgent(self) -> Self {
        Self { is_urgent: true, ..self }
    }
}

/// One line without control characters, and without characters that change the direction of text.
fn plain(text: &str, bytes_max: usize) -> String {
    let is_directional =
        |c| matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    let text = text.trim();
    let (kept, cut) = text.split_at(text.floor_char_boundary(bytes_max));
    let line = kept.replace(|c: char| c.is_control() || is_directional(c), " ");
    [line.trim(), if cut.is_empty() { "" } else { "…" }].concat()
}
