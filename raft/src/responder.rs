//! A closure-based openraft responder, which avoids waking a task just to forward the result of a write.

use openraft::raft::responder::Responder;

use crate::types::Types;

/// A responder that passes the result to a closure. If it is dropped uncalled, dropping the captured values must notify
/// the waiters.
pub struct CallbackResponder<T>(Box<dyn FnOnce(T) + Send>);

impl<T> CallbackResponder<T> {
    /// Creates a responder that calls `callback` with the result.
    pub fn new(callback: impl FnOnce(T) + Send + 'static) -> Self {
        Self(Box::new(callback))
    }
}

impl<T: Send + 'static> Responder<Types, T> for CallbackResponder<T> {
    fn on_complete(self, result: T) {
        (self.0)(result);
    }
}
