//! The routes below `/api`, which translate their requests into those of the endpoints.

pub mod rest;
