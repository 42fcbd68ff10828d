//! See `keyward_fuzz_targets::spiffe_id`.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| keyward_fuzz_targets::spiffe_id(bytes));
