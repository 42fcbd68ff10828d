//! Known-answer tests and process hardening.

mod hardening;
mod vectors;
