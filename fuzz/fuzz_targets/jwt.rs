//! See `keyward_fuzz_targets::jwt`.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| keyward_fuzz_targets::jwt(bytes));
