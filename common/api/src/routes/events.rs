//! The stream of changes.

use crate::events::EventQuery;
use crate::route::{Opaque, Parameter, Route};

routes! {
    tag = "events", "Changes as they happen.";
    responses = [crate::events::EventDetails];

    /// Streams changes as server-sent events.
    pub const WATCH_EVENTS: Route<EventQuery, Opaque> = Route::get("events")
        .headers(&[Parameter::LAST_EVENT_ID])
        .returns_media("text/event-stream")
        .returns("The stream. The `data` of each event is a `ChangeEvent`.");
}
