//! Who is calling: tokens, entities and groups, login credentials, and proof of the sender.

pub mod credentials;
pub mod sender;
pub mod subjects;
pub mod token;
