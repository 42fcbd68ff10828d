//! Spans of requests: W3C trace context, sampling, and the queue of finished spans. Only the [`log`] does I/O.
//!
//! A [`Tracer`] starts the first [`Span`] of a request. Code that runs in its [scope](Span::scope) starts children with
//! [`Span::start`], which does nothing if the request is not recorded. Names and attributes are constants, numbers and
//! ids, so a span cannot hold a secret or a path.

mod context;
mod data;
pub mod log;
mod parent;
mod span;
#[cfg(test)]
mod tests;
mod tracer;

pub use context::{Context, inherit, within};
pub use data::{Kind, SpanData, Value};
pub use parent::{SpanId, TraceId, TraceParent};
pub use span::Span;
pub use tracer::{BATCH_SPANS_MAX, Sampling, Tracer};
