//! People and machines, and the access that they were given.

pub(super) mod directory;
mod entries;
mod members;
mod person;
mod review;

use keyward_api::routes::team::{ALLOW_ACCESS, LIST_ACCESS_ENTRIES, LIST_MACHINES, LIST_PEOPLE};

use crate::routes::Route;

// Policies name these paths.
pub(super) const PEOPLE: &str = LIST_PEOPLE.declaration.path;
pub(super) const MACHINES: &str = LIST_MACHINES.declaration.path;
pub(super) const ENTRIES: &str = LIST_ACCESS_ENTRIES.declaration.path;
pub(super) const ALLOW: &str = ALLOW_ACCESS.declaration.path;

pub(super) const ROUTES: &[Route] = &[
    Route::get("people", &members::people),
    Route::get("machines", &members::machines),
    Route::get("person", &person::page),
    Route::get("person-reach", &person::reach),
    Route::get("access-review", &review::page),
    Route::get("access-review-rows", &review::rows),
    Route::get("access-review-export", &review::export),
    Route::get("access", &entries::page),
    Route::get("access-entries", &entries::list),
    Route::post("access-allow", &entries::allow),
    Route::post("access-remove", &entries::remove),
];
