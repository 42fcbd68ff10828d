//! See `keyward_fuzz_targets::authzen`.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| keyward_fuzz_targets::authzen(bytes));
