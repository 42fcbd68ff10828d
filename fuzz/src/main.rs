//! Runs the target that `KEYWARD_FUZZ_TARGET` names under libFuzzer, or lists the targets if it is not set.
//!
//! The target's seeds are first written to the directory `KEYWARD_FUZZ_SEEDS`, if that is set.

#![no_main]

use std::path::Path;
use std::sync::LazyLock;
use std::{env, fs, process};

use keyward_fuzz_targets::{TARGETS, Target};

static TARGET: LazyLock<&Target> = LazyLock::new(|| {
    let Ok(name) = env::var("KEYWARD_FUZZ_TARGET") else {
        TARGETS.iter().for_each(|target| println!("{}", target.name));
        process::exit(0);
    };
    TARGETS.iter().find(|target| target.name == name).expect("the name of a target")
});

fn write_seeds(target: &Target) {
    let Some(directory) = env::var_os("KEYWARD_FUZZ_SEEDS") else { return };
    for (number, seed) in (target.corpus)().iter().enumerate() {
        fs::write(Path::new(&directory).join(format!("seed-{number}")), seed).expect("a writable directory");
    }
}

libfuzzer_sys::fuzz_target!(init: write_seeds(*TARGET), |bytes: &[u8]| (TARGET.run)(bytes));
