//! AWS credentials and signed requests.

mod credentials;
mod environment;
mod source;

pub use credentials::Credentials;
pub use environment::Environment;
pub use source::SourceKind;
