//! The cost of counting one read, including the clock and the moves into the shared table.

#![allow(missing_docs, reason = "criterion's macros declare public functions")]

use criterion::{Criterion, criterion_group, criterion_main};
use keyward_model::{Clock, Id, SystemClock};
use keyward_usage::{Counter, SecretKey, Subject};

fn count(criterion: &mut Criterion) {
    // Within a thread's buffer, within the table, and beyond both.
    for (secrets, subjects) in [(1, 1), (100, 10), (10_000, 1), (1_000_000, 1), (1, 10_000)] {
        let keys: Vec<_> = (0..secrets).map(|n| SecretKey::of_path(Id::ZERO, &n.to_string())).collect();
        let names: Vec<_> = (0..subjects).map(|n| Subject::named(&format!("approle role {n}"))).collect();
        let mut reads = names.iter().flat_map(|name| keys.iter().map(move |key| (*key, name))).cycle();
        let counter = Counter::new(1);
        criterion.bench_function(&format!("count/{secrets} secrets, {subjects} subjects"), |bencher| {
            bencher.iter(|| reads.next().map(|(key, name)| counter.count(key, 1.into(), name, SystemClock.now())));
        });
    }
}

criterion_group!(benches, count);
criterion_main!(benches);
