//! The decision point of the OpenID AuthZEN Authorization API 1.0. An answer changes nothing and is no permission.
//!
//! | module | content |
//! |---|---|
//! | `endpoints`, `caller`, `rate` | the routes and the metadata; the rights and the rate of the asking program |
//! | `input`, `answer`, `page` | requests, decisions and page tokens as JSON |
//! | `evaluation`, `search` | the five calls, for either profile of a `decider` |
//! | `secrets` | the profile `keyward`: decisions about this server's secrets |
//! | `store` | the profile `generic`: policies and entities of any type |

mod answer;
mod caller;
mod decider;
mod endpoints;
mod evaluation;
mod input;
mod page;
mod rate;
mod search;
mod secrets;
mod store;

pub use self::endpoints::API;
pub use self::store::endpoints::ENDPOINTS as STORE_ENDPOINTS;
