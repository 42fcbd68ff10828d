//! The checks of `keyward doctor` that need only the responses of the API. No I/O.
