//! The stream of change events (server-sent events).

use std::io::{BufRead as _, BufReader, Read};
use std::sync::mpsc::{Receiver, sync_channel};
use std::time::Duration;

use keyward_api::events::ChangeEvent;
use serde_json::Value;

use crate::{Client, Error};

/// The server sends a keep-alive every 15 seconds, so a connection that is silent this long is dead.
const IDLE_MAX: Duration = Duration::from_secs(45);
/// Maximum lines to read ahead.
const LINES_MAX: usize = 1024;

impl Client {
    /// Subscribes to changes, starting after the event `after` if given. `query` may have `prefix` and `types`. The iterator
    /// ends when the connection closes or falls silent.
    ///
    /// # Errors
    /// As [`Client::open`].
    pub fn events(
        &self,
        query: &[(&str, &str)],
        after: Option<&str>,
    ) -> Result<impl Iterator<Item = Event> + use<>, Error> {
        self.find_node()?;
        self.open("events", query, after.map(|id| ("last-event-id", id))).map(events)
    }
}

/// Reads a stream line by line on a background thread.
fn lines(stream: impl Read + Send + 'static) -> Receiver<String> {
    let (sender, receiver) = sync_channel(LINES_MAX);
    std::thread::spawn(move || {
        let lines = BufReader::new(stream).lines().map_while(Result::ok);
        lines.map(|line| sender.send(line)).take_while(Result::is_ok).for_each(drop);
    });
    receiver
}

/// A server-sent event.
#[derive(Default)]
pub struct Event {
    /// The position in the stream, from which a later stream can resume.
    pub id: Option<String>,
    /// The event as the server sent it, which is an object; `None` for a keep-alive or other data.
    pub data: Option<Value>,
}

/// Parses events until the stream closes or times out.
fn events(stream: impl Read + Send + 'static) -> impl Iterator<Item = Event> {
    let lines = lines(stream);
    std::iter::from_fn(move || {
        let mut event = Event::default();
        loop {
            match lines.recv_timeout(IDLE_MAX).ok()? {
                line if line.is_empty() => return Some(event),
                line => event.read(&line),
            }
        }
    })
}

impl Event {
    /// The typed form of `data`.
    pub fn change(&self) -> Option<ChangeEvent> {
        // An event that cannot be read may be about any secret.
        let resync = ChangeEvent { kind: keyward_api::events::EventKind::Resync, ..ChangeEvent::default() };
        Some(keyward_api::parse(self.data.as_ref()?).unwrap_or(resync))
    }

    fn read(&mut self, line: &str) {
        match line.split_once(": ") {
            Some(("id", id)) => self.id = Some(id.to_owned()),
            Some(("data", data)) => self.data = serde_json::from_str(data).ok().filter(Value::is_object),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn data_that_is_not_an_object_is_dropped() {
        for line in ["data: 5", "data: [1]", "data: \"a\"", "data: null"] {
            let mut event = Event::default();
            event.read(line);
            assert_eq!(event.data, None, "{line}");
        }
    }

    #[test]
    fn events_are_read_line_by_line() {
        let text = "retry: 1000\nid: 7\n\nid: 8.1\nevent: alias_moved\ndata: {\"type\":\"alias_moved\"}\n\n";
        let mut event = Event::default();
        lines(text.as_bytes()).iter().filter(|line| !line.is_empty()).for_each(|line| event.read(&line));
        assert_eq!((event.id.as_deref(), &event.data.unwrap()["type"]), (Some("8.1"), &json!("alias_moved")));
    }
}
