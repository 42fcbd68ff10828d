//! See `keyward_fuzz_targets::transit`.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| keyward_fuzz_targets::transit(bytes));
