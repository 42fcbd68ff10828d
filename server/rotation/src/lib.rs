//! Rotations of secrets, their schedules and deadlines, and hooks.

pub mod hooks;
