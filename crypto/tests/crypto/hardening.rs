//! Process hardening, as the kernel reports it. It applies to the whole test process, which the other tests here tolerate.

use keyward_crypto::memory::harden_process;
use rustix::process::{DumpableBehavior, Resource, dumpable_behavior, getrlimit};

#[test]
fn kernel_reports_hardened_process() {
    harden_process().unwrap();
    assert_eq!(getrlimit(Resource::Core).current, Some(0));
    assert_eq!(dumpable_behavior().unwrap(), DumpableBehavior::NotDumpable);
    assert!(rustix::thread::no_new_privs().unwrap());
}
