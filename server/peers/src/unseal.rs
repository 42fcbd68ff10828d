//! The root key on its way from an unsealed node to one that starts: the envelope, the messages, and who does not ask.

pub mod envelope;

pub mod hold;

pub mod message;

pub mod turns;
