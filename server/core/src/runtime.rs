//! The state of a running node and of its threads, and its background jobs and workflows.

pub mod app;
pub mod cron;
pub mod denial_observer;
pub mod destinations;
pub mod detached;
mod development;
pub mod due;
pub mod enforcement;
pub mod events;
pub mod idempotency;
pub mod job;
pub mod keyring;
pub mod node_call;
pub mod observer;
pub mod offload;
pub mod pause;
pub mod queue;
pub mod remote;
pub mod replica;
pub mod rollups;
pub mod row_cache;
pub mod shared_limit;
pub mod state;
pub mod subject_keys;
pub mod tenants;
pub mod worker;
pub mod workflow;
