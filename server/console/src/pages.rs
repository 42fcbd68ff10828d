//! The pages.

mod access;
mod approvals;
mod audit;
mod browse;
mod cluster;
mod incidents;
mod leases;
mod login;
mod manage;
mod reports;
mod rotations;
mod secret;
mod team;
mod today;

pub use self::manage::forms;
pub(crate) use self::manage::has_engine;
use crate::routes::Route;

pub(crate) const ROUTES: &[&[Route]] = &[
    login::ROUTES,
    browse::ROUTES,
    secret::ROUTES,
    rotations::ROUTES,
    leases::ROUTES,
    approvals::ROUTES,
    incidents::ROUTES,
    team::ROUTES,
    access::ROUTES,
    reports::ROUTES,
    audit::ROUTES,
    today::ROUTES,
    cluster::ROUTES,
    manage::ROUTES,
];
