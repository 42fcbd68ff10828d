//! Today.

use crate::routes::Route;

pub(super) const ROUTES: &[Route] = &[];
