//! AWS credentials and signed requests.
