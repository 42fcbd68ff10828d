//! Consistency and membership under faults: crashes, partitions, slow disks, joins and upgrades.

#![expect(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "tests fail by panicking")]
#![expect(clippy::print_stderr, reason = "tests print their measurements")]

mod break_glass;

mod any_node;
mod authority;
mod certificates;
mod changes;
mod chaos;
mod client_reports;
mod crash;
mod databases;
mod egress;
mod egress_speed;
mod events;
mod faults;
mod grants;
mod incidents;
mod join;
mod kafka;
mod kubernetes;
mod latency;
mod lease_speed;
mod linearizable;
mod logins;
mod moving;
mod offline;
mod readers;
mod recover;
mod regions;
mod relay;
mod repeats;
mod replace;
mod replicas;
mod reports;
mod rotations;
mod stepping_aside;
mod traces;
mod transit;
mod upgrade;
mod verdict;
