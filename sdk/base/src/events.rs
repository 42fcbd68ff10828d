//! The stream of change events (server-sent events).

use std::io::Read;
use std::sync::mpsc::sync_channel;
use std::time::Duration;

use keyward_api::events::{EventDetails, EventQuery};
use keyward_api::routes::events::WATCH_EVENTS;
use serde_json::Value;

use crate::sse::{Message, Parser};
use crate::{Client, Error};

/// The server sends a keep-alive every 15 seconds, so a connection that is silent this long is dead.
const IDLE_MAX: Duration = Duration::from_secs(45);
/// Maximum events to read ahead.
const EVENTS_AHEAD_MAX: usize = 256;

impl Client {
    /// Subscribes to changes, starting after the event `after` if given. The iterator ends
    /// when the connection closes or falls silent.
    ///
    /// # Errors
    /// As [`Client::open`].
    pub fn events(
        &self,
        query: &EventQuery,
        after: Option<&str>,
    ) -> Result<impl Iterator<Item = Event> + use<>, Error> {
        self.find_node()?;
        let request = WATCH_EVENTS.with(query).request;
        self.open(&request.path(), &request.query_pairs(), after.map(|id| ("last-event-id", id))).map(events)
    }
}

/// A server-sent event.
#[derive(Default)]
pub struct Event {
    /// The position in the stream, from which a later stream can resume.
    pub id: Option<String>,
    /// The event as the server sent it, which is an object; `None` for a keep-alive or other data.
    pub data: Option<Value>,
}

/// Parses events on a thread of their own, until the stream closes or times out.
fn events(mut stream: impl Read + Send + 'static) -> impl Iterator<Item = Event> {
    let (sender, receiver) = sync_channel(EVENTS_AHEAD_MAX);
    std::thread::spawn(move || {
        let mut parser = Parser::default();
        let mut chunk = [0; 4096];
        let mut is_wanted = true;
        while is_wanted
            && let Ok(count @ 1..) = stream.read(&mut chunk)
            && parser.feed(&chunk[..count], |message| is_wanted = sender.send(message).is_ok())
        {}
    });

    let messages = std::iter::from_fn(move || receiver.recv_timeout(IDLE_MAX).ok());
    messages
        .map(|Message { id, data, .. }| Event { id, data: serde_json::from_str(&data).ok().filter(Value::is_object) })
}

impl Event {
    /// The typed form of `data`.
    pub fn change(&self) -> Option<EventDetails> {
        // An event that cannot be read may be about any secret.
        Some(keyward_api::parse(self.data.as_ref()?).unwrap_or_else(|_| EventDetails::resync()))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn events_have_their_position_and_only_objects_as_data() {
        let text = "retry: 1000\nid: 7\n\ndata: [1]\n\nid: 8.1\nevent: moved\ndata: {\"type\":\"moved\"}\n\ndata: {}";
        let read: Vec<_> = events(text.as_bytes()).map(|event| json!([event.id, event.data])).collect();
        assert_eq!(read, [json!(["7", null]), json!([null, null]), json!(["8.1", { "type": "moved" }])]);
    }
}
