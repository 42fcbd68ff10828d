//! Threads that keep the values current: one reads them, one listens for events, one renews the token.

use std::collections::BTreeSet;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::thread;
use std::time::Duration;

use serde_json::{Value, json};

use super::mapping::Mapping;
use super::supervisor::Event;
use super::values::Values;
use crate::client::{Client, pause};
use crate::command::secret;
use crate::command::watch::{events, is_for_now};

/// How often the values are read without an event: other servers, and changes made directly in other stores, have none.
const POLL_EVERY: Duration = Duration::from_secs(60);
/// The pause after a temporary failure.
const RETRY_AFTER: Duration = Duration::from_secs(2);
/// Changes within this time of the first one cause one restart.
const DEBOUNCE: Duration = Duration::from_millis(250);

/// Sends the values to the supervisor whenever they may have changed.
pub(super) fn watch(client: Client, mappings: Vec<Mapping>, supervisor: SyncSender<Event>) {
    let (wake, woken) = sync_channel(1);
    let secrets = mappings.iter().map(|mapping| mapping.secret.clone()).collect();
    let (listener, renewer) = (client.plain(), client.plain());
    thread::spawn(move || listen(&listener, &secrets, &wake));
    thread::spawn(move || renew(&renewer));
    thread::spawn(move || {
        let mut wait = POLL_EVERY;
        loop {
            woken.recv_timeout(wait).ok();
            pause(DEBOUNCE);
            woken.try_recv().ok();
            let values = Values::read(&client, &mappings);
            wait = if values.as_ref().is_err_and(is_for_now) { RETRY_AFTER } else { POLL_EVERY };
            if supervisor.send(Event::Read(values)).is_err() {
                return;
            }
        }
    });
}

fn listen(client: &Client, secrets: &BTreeSet<String>, wake: &SyncSender<()>) {
    let concerns = |event: Value| {
        let uri = event["uri"].as_str().and_then(secret::read);
        event["type"] == "resync"
            || uri.is_some_and(|uri| secrets.contains(&format!("{}/{}", uri.mount(), uri.stored_path())))
    };
    let mut wait = RETRY_AFTER;
    loop {
        if let Ok(stream) = client.open("events", &[], None) {
            wait = RETRY_AFTER;
            // A change before the stream began has no event in it.
            wake.try_send(()).ok();
            for event in events(stream) {
                if event.data.is_some_and(concerns) {
                    wake.try_send(()).ok();
                }
            }
        }
        pause(wait);
        wait = POLL_EVERY.min(wait * 2);
    }
}

/// Renews the token at half of its lifetime, until the server refuses. The next read reports a token that has ended.
fn renew(client: &Client) {
    loop {
        match client
            .post("auth/token/renew-self", &json!({}))
            .map(|answer| answer.body["auth"]["lease_duration"].as_u64())
        {
            Ok(Some(seconds @ 1..)) => pause(Duration::from_secs(seconds) / 2),
            Err(error) if is_for_now(&error) => pause(RETRY_AFTER),
            _ => return,
        }
    }
}
