//! See `keyward_tests::fuzz::vault_snapshot`.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| keyward_tests::fuzz::vault_snapshot(bytes));
