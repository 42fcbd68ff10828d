//! Mounts that are limited to regions. A request that a read replica elsewhere received gets nothing from such a mount,
//! whether the replica serves it or forwards it to the leader.
//!
//! The check follows the policy check, so only a caller with a right in the mount learns of the limit. It runs where a
//! permit for a mount or an [`Authorization`](super::secret::Authorization) for a caller is made.

use crate::error::{Problem, Refusal};
use crate::request::Request;
use crate::runtime::worker::Worker;
use crate::tables::mounts::Mount;

/// Whether a mount that is limited to `regions` is served in `region`, which is `None` on a voter.
pub fn is_served(regions: &[String], region: Option<&str>) -> bool {
    regions.is_empty() || region.is_none_or(|region| regions.iter().any(|listed| listed == region))
}

/// Checks [`is_served`].
///
/// # Errors
/// [`Problem::REGION_NOT_ALLOWED`].
pub fn check(regions: &[String], region: Option<&str>) -> Result<(), Refusal> {
    let place = match region {
        _ if is_served(regions, region) => return Ok(()),
        Some(name) if !name.is_empty() => format!("in the region {name}"),
        _ => "without a region".to_owned(),
    };
    let text = format!(
        "the mount is limited to other regions, and this is a read replica {place}: \
         send the request to a voter, or to a replica in one of the mount's regions"
    );
    Err(Refusal::Described(Problem::REGION_NOT_ALLOWED, text.into()))
}

impl Worker {
    /// The region of the read replica that received a request from its client; `None` if a voter did.
    pub fn region_of<'a>(&'a self, request: &'a Request) -> Option<&'a str> {
        request.forwarding_region().or_else(|| self.app.region())
    }

    /// Whether a request may use a mount from its region.
    pub fn serves(&self, request: &Request, mount: &Mount) -> bool {
        is_served(&mount.regions, self.region_of(request))
    }

    /// Checks [`Worker::serves`].
    ///
    /// # Errors
    /// [`Problem::REGION_NOT_ALLOWED`].
    pub fn check_region(&self, request: &Request, mount: &Mount) -> Result<(), Refusal> {
        check(&mount.regions, self.region_of(request))
    }
}
