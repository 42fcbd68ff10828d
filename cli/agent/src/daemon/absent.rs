//! Takes the place of `running` on Windows, which has no agent.

use keyward_platform::support::Part;
use keyward_sdk::Error;

use super::Agent;

pub(super) fn run(_: Agent) -> Result<(), Error> {
    Err(Error::Local(Part::Agent.absence().into()))
}
