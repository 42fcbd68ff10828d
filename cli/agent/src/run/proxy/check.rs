//! Asks the server, before the program starts, where a secret may go and whether calls with it can succeed.

use keyward_api::error::Code;
use keyward_api::relay::{Check, Destination, DestinationsRequest, Failure};
use keyward_model::text::printable;
use keyward_sdk::{Client, Error};

use super::origin::Origin;
use super::{Use, Uses};
use crate::run::Reporter;

/// The destinations of a secret. Fails if none can work, and warns if some cannot.
pub(super) fn destinations(
    client: &Client,
    uses: &Uses,
    used: &Use,
    reporter: &mut dyn Reporter,
) -> Result<Vec<Destination>, Error> {
    let variable = &used.variable;
    let name = printable(&used.name);
    let check = Some(Check { grant: used.grant.clone(), has_other_secrets: uses.secrets.len() > 1 });
    let request = DestinationsRequest { uri: used.uri.clone(), purpose: uses.purpose.clone(), check };
    let destinations = client.destinations(&request).map_err(|error| name_denied(error, variable, &name))?.destinations;
    if destinations.is_empty() {
        return Err(Error::NotFound(
            format!("-use {variable}: `{name}` has no egress rule for HTTP under which you may use it"),
            Some(format!(
                "check the name, or add one: `keyward egress allow {name} https://HOST/ -in=header:authorization`"
            )),
        ));
    }

    let describe = |destination: &Destination| {
        let Failure { code, detail, .. } = destination.fault.as_ref()?;
        let path = &destination.path_prefix;
        let origin = Origin::of_rule(destination);
        Some(printable(&format!("-use {variable}: `{name}` cannot be used at {origin}{path}: {detail} ({code})")))
    };
    let faults: Vec<_> = destinations.iter().filter_map(describe).collect();
    if faults.len() == destinations.len() {
        return Err(Error::NotFound(faults.join("\n"), None));
    }

    faults.iter().for_each(|fault| reporter.report(fault));
    Ok(destinations)
}

/// Names the secret in a denial, since a run may have several.
fn name_denied(mut error: Error, variable: &str, name: &str) -> Error {
    if let Error::Refused(refusal) = &mut error
        && refusal.is(Code::ACCESS_DENIED)
    {
        refusal.details.detail = Some(format!(
            "it may not use `{name}` for -use {variable}: it lacks `update` on the secret's `execute/` path, or a rule \
             denies the use"
        ));
    }
    error
}
