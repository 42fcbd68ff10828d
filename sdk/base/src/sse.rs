//! A parser of server-sent events.

/// The longest event, with all its lines.
pub const EVENT_BYTES_MAX: usize = 64 << 10;

/// The fields between two empty lines.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Message {
    /// The field `id`.
    pub id: Option<String>,
    /// The field `event`.
    pub name: String,
    /// The fields `data`, each with a line feed.
    pub data: String,
}

/// Takes a stream in chunks of any size.
#[derive(Default)]
pub struct Parser {
    line: Vec<u8>,
    message: Message,
    follows_return: bool,
}

impl Parser {
    /// Passes each complete message to `deliver`. Returns false if one is too long, which ends the stream.
    pub fn feed(&mut self, chunk: &[u8], mut deliver: impl FnMut(Message)) -> bool {
        for &byte in chunk {
            let follows_return = std::mem::replace(&mut self.follows_return, byte == b'\r');
            match byte {
                b'\n' if follows_return => {}
                b'\n' | b'\r' if self.line.is_empty() => deliver(std::mem::take(&mut self.message)),
                b'\n' | b'\r' => self.end_line(),
                _ if self.line.len() + self.message.data.len() >= EVENT_BYTES_MAX => return false,
                _ => self.line.push(byte),
            }
        }
        true
    }

    fn end_line(&mut self) {
        let line = String::from_utf8_lossy(&self.line);
        let (field, value) = line.split_once(':').unwrap_or((&line, ""));
        let value = value.strip_prefix(' ').unwrap_or(value);
        match keyward_model::text::without_mark(field) {
            "id" => self.message.id = Some(value.to_owned()),
            "event" => value.clone_into(&mut self.message.name),
            "data" => self.message.data.extend([value, "\n"]),
            _ => {}
        }
        self.line.clear();
    }
}
