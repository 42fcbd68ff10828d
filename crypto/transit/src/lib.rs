//! Key material and operations of the transit engine, in Vault's formats. No I/O.
