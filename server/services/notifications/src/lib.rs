//! Notifications: a durable queue of signed webhook calls.
//!
//! A feature builds a [`Notification`] and calls [`enqueue`] in the command of its event. The leader delivers it.
//!
//! | module | content |
//! |---|---|
//! | `notification`, `queue` | the content, and the messages that wait |
//! | `channel`, [`manage`], [`status`] | receivers: their rows, their API and their state |
//! | [`delivery`], [`webhook`] | the order and repetition of calls; one call |
//! | `payload`, [`signature`] | the body and the headers of a call |

mod channel;
pub mod delivery;
pub mod manage;
mod notification;
mod payload;
mod queue;
pub mod signature;
pub mod status;
pub mod webhook;

pub use self::notification::Notification;
pub use self::queue::enqueue;
