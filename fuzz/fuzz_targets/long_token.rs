//! See `keyward_tests::fuzz::long_token`.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| keyward_tests::fuzz::long_token(bytes));
