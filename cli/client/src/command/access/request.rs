//! `access`: asks a person for a grant, waits for the answer, and stores the grant like any other.

use std::sync::Arc;
use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use keyward_api::approvals::{Answer, Request};
use keyward_api::directory::short_name;
use keyward_api::grant_requests::AccessRequest;
use keyward_api::routes::approvals::{COLLECT_GRANT, GET_INBOX_REQUEST, REQUEST_GRANT, WITHDRAW_REQUEST};
use keyward_api::team::{BorrowRequest, Level};
use keyward_api::wording::with_paths;
use keyward_model::text::{printable, quoted};
use keyward_sdk::{Client, DpopSigner, Reply};

use super::borrow;
use crate::command::Session;
use crate::error::CliError;
use crate::shared::flags::{id_with, seconds};
use crate::shared::grants::destination::{DestinationFlag, USE};
use crate::shared::grants::handles::{Handles, keep, show};
use crate::shared::grants::store::{StoredGrant, issuer};
use crate::shared::grants::{Purpose, now};
use crate::shared::secret;
use crate::terminal::text::escaped;

/// The first delay between two looks at a request. It doubles up to [`POLL_MAX`], since each look is audited.
const POLL_MIN: Duration = Duration::from_millis(250);
const POLL_MAX: Duration = Duration::from_secs(4);
/// How long the server may be unavailable during a wait.
const OUTAGE_MAX: Duration = Duration::from_secs(60);

/// The `access` subcommands.
#[derive(Subcommand)]
pub(crate) enum Command {
    /// Ask a person for access for some hours, or for a grant to read or use one secret
    Request(Box<Ask>),
    /// Get the grant of an approved request, with the token that made the request
    Collect(Collect),
}

/// Arguments of `access request`.
#[derive(Args)]
#[command(
    after_help = "Examples:\n  keyward access request secret/prod/ -until=4h -write -reason='fix the mail settings'\n  keyward access request secret/prod/db -purpose=migration -reason='add an index' -wait\n  keyward grant read secret/prod/db\n  keyward access request secret/pay/stripe -key=value -destination=https://api.example.com -uses=5 -for=30m -wait=10m"
)]
pub(crate) struct Ask {
    #[command(flatten)]
    parts: secret::Parts,
    #[command(flatten)]
    purpose: Purpose,
    /// The text that the approver sees
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
    /// Borrow access for a duration such as 4h, counted from the approval, or until a time [default: ask for a grant]
    #[arg(long, value_name = "DURATION")]
    #[arg(conflicts_with_all = ["mount", "key", "version", "alias", "uses", "lifetime", "destination", "bind", "show_handle"])]
    until: Option<String>,
    /// With -until: also change the secrets
    #[arg(long, requires = "until", conflicts_with = "action")]
    write: bool,
    /// Number of uses [default: 1]
    #[arg(long, value_name = "NUMBER")]
    uses: Option<u32>,
    /// Lifetime of the grant, rounded up to minutes [default: 15m]
    #[arg(long = "for", visible_alias = "ttl", value_name = "DURATION", value_parser = seconds)]
    lifetime: Option<u64>,
    /// The action to permit [default: read, or the only one that a role or key has]
    #[arg(long, value_name = "ACTION", value_parser = ["read", "use", "issue_lease"])]
    action: Option<String>,
    #[command(flatten)]
    destination: DestinationFlag,
    /// Bind the grant to a new key stored for this user on this machine; needs -wait
    #[arg(long, requires = "wait")]
    bind: bool,
    #[command(flatten)]
    waiting: Waiting,
    /// The secret, as `mount/path` or a URI; with -until, also a folder with a slash at its end
    name: String,
}

/// Arguments of `access collect`.
#[derive(Args)]
pub(crate) struct Collect {
    #[command(flatten)]
    waiting: Waiting,
    /// The request: `ar_…`
    #[arg(value_parser = id)]
    id: String,
}

#[derive(Args)]
struct Waiting {
    /// Wait for the answer, at most this long, and store a grant [default duration: until the request lapses]
    #[arg(long, value_name = "DURATION", num_args = 0..=1, require_equals = true, default_missing_value = "24h", value_parser = seconds)]
    wait: Option<u64>,
    /// Show the handle even on a terminal
    #[arg(long)]
    show_handle: bool,
}

/// Runs an `access` subcommand.
///
/// # Errors
/// The arguments are invalid, a request fails, or the wait ends without a grant.
pub(crate) fn run(session: &mut Session, command: &Command) -> Result<(), CliError> {
    match command {
        Command::Request(arguments) => match &arguments.until {
            Some(until) => borrow::run(session, &arguments.borrowing(until)?, arguments.waiting.wait),
            None => request(session, arguments),
        },
        Command::Collect(Collect { waiting, id }) => {
            let handles = Handles::of(session, waiting.show_handle)?;
            let client = session.client()?.plain();
            if !session.global.is_dry_run() {
                require_approved(&wait(&client, id, waiting.wait.unwrap_or(0))?, id)?;
            }
            collect(session, &client, id, &handles, None)
        }
    }
}

impl Ask {
    fn borrowing(&self, until: &str) -> Result<BorrowRequest, CliError> {
        let level = match self.action.as_deref() {
            _ if self.write => Level::Write,
            None | Some("read") => Level::Read,
            Some(_) => Level::Use,
        };
        Ok(BorrowRequest {
            level,
            path: secret::as_path(&self.name).map_err(|cause| CliError::Usage(cause.into()))?,
            until: until.to_owned(),
            purpose: self.purpose.purpose.clone(),
            reason: self.reason.clone(),
        })
    }
}

fn check_not_folder(name: &str) -> Result<(), CliError> {
    if !name.ends_with('/') {
        return Ok(());
    }
    let text = printable(&format!(
        "a grant is for one secret, and opens no folder: for that, run `keyward access request {} -until=4h`",
        quoted(name)
    ));
    Err(CliError::Usage(text))
}

fn request(session: &mut Session, arguments: &Ask) -> Result<(), CliError> {
    check_not_folder(&arguments.name)?;
    let action = arguments.destination.action(arguments.action.as_deref())?;
    let Waiting { wait: wait_s, show_handle } = arguments.waiting;
    // Only a command that waits gets a handle. Whether it can be kept is checked before anybody is asked.
    let handles = wait_s.map(|_| Handles::of(session, show_handle)).transpose()?;
    let client = session.client()?.plain();
    let mut uri = arguments.parts.uri_at(&client, &arguments.name)?;
    if action == Some(secret::ISSUE_LEASE)
        && let Some(role) = secret::role_of_lease(&client, &arguments.name, &uri)
    {
        uri = role;
    }

    let action = action.unwrap_or(secret::default_action(&uri.base(), &arguments.name));
    let body = AccessRequest {
        uri: uri.to_string(),
        action: Some(action.into()),
        destination: arguments.destination.requested(),
        purpose: arguments.purpose.purpose.clone(),
        reason: arguments.reason.clone(),
        uses: arguments.uses,
        minutes: arguments.lifetime.map(|seconds| seconds.div_ceil(60)),
    };

    // With `-dpop-key` every grant is bound to that key.
    let needs_key = arguments.bind && session.dpop_key()?.is_none();
    let sender = needs_key.then(DpopSigner::generate).transpose()?.map(Arc::new);
    let proving = session.client()?.plain().with_dpop(sender.clone());

    let names_key_file = session.global.dpop_key.is_some() || session.env.find("DPOP_KEY").is_some();
    let has_key_file = names_key_file || session.env.login_key().is_some();
    if !has_key_file && session.dpop_key()?.is_some() && session.take_login().is_some() {
        return Err(CliError::Usage(
            "the grant would be bound to a key that ends with this command: name a key file in KEYWARD_DPOP_KEY".into(),
        ));
    }

    let Reply { message: made, mut response } = proving.call_for_reply(&REQUEST_GRANT.with(&body))?;
    let id = id(&made.id).map_err(|_| CliError::Unexpected("it names no request".into()))?;
    let approve = format!("another person approves it with: `keyward approvals approve {id}`");
    let Some((wait_s, handles)) = wait_s.zip(handles) else {
        let details = [
            ("request", id.clone()),
            ("for", escaped(&with_paths(&made.summary)).into_owned()),
            ("state", printable(&made.state)),
        ];
        session.output.print_details(&response.body["data"].take(), &details)?;
        let advice = match session.take_login() {
            Some(_) => "only this command's own login could collect the grant: ask again with -wait".to_owned(),
            None => format!("{approve}\nthen get the grant: `keyward access collect {id}`"),
        };
        session.output.hint(&advice);
        return Ok(());
    };

    session.output.hint(&format!("waiting for an answer to {id}; {approve}"));
    let answered = wait(&client, &id, wait_s)?;
    if sender.is_some() && answered.state == "pending" {
        // The key is stored only with a grant, so nobody could collect this request later.
        client.call(&WITHDRAW_REQUEST.at([&id], &Answer::default()))?;
        let what = format!("the request {id} had no answer in time, and is withdrawn; no grant was made");
        return Err(CliError::Absent(what, Some("with -bind, only the command that asks can collect".to_owned())));
    }

    require_approved(&answered, &id)?;
    collect(session, &proving, &id, &handles, sender.as_deref())
}

/// Returns the request once it has an answer, or the time is over.
pub(super) fn wait(client: &Client, id: &str, wait_s: u64) -> Result<Request, CliError> {
    let began = Instant::now();
    let mut answered = Instant::now();
    let mut delay = POLL_MIN;
    loop {
        let left = Duration::from_secs(wait_s).saturating_sub(began.elapsed());
        match client.find(&GET_INBOX_REQUEST.at([id], &())).map_err(CliError::from) {
            Ok(request) => {
                let request = request.ok_or_else(|| CliError::Absent(format!("you have no request `{id}`"), None))?;
                if request.state != "pending" || left.is_zero() {
                    return Ok(request);
                }
                answered = Instant::now();
            }
            Err(error) if is_outage(&error) && answered.elapsed() < OUTAGE_MAX && !left.is_zero() => {}
            Err(error) => return Err(error),
        }

        keyward_sdk::time::pause(delay.min(left));
        delay = (delay * 2).min(POLL_MAX);
    }
}

fn is_outage(error: &CliError) -> bool {
    matches!(error, CliError::Unreachable(_))
        || matches!(error, CliError::Refused(it) if matches!(it.status, 429 | 502..=504))
}

fn require_approved(request: &Request, id: &str) -> Result<(), CliError> {
    let detail =
        |name: &str| request.details.iter().find(|it| it.name == name).map(|it| escaped(&it.value).into_owned());
    let (what, hint) = match request.state.as_str() {
        "approved" => return Ok(()),
        "pending" => {
            ("has no answer yet".to_owned(), Some(format!("wait for it: `keyward access collect {id} -wait`")))
        }
        "rejected" => {
            (format!("was rejected by {}", short_name(detail("rejected_by").unwrap_or_default())), detail("rejection"))
        }
        "collected" => ("was collected before".to_owned(), Some("see its grant: `keyward grant list`".to_owned())),
        "lapsed" => ("has lapsed".to_owned(), None),
        other => (format!("is {}", escaped(other)), None),
    };
    Err(CliError::Absent(format!("the request {id} {what}; no grant was made"), hint))
}

fn collect(
    session: &mut Session,
    client: &Client,
    id: &str,
    handles: &Handles,
    sender: Option<&DpopSigner>,
) -> Result<(), CliError> {
    let requested_at = now();
    let response = client.call_for_reply(&COLLECT_GRANT.at([id], &())).map_err(CliError::from);
    if matches!(&response, Err(CliError::Refused(refusal)) if refusal.status == 404) {
        session.output.hint("note: only the token that made a request can collect it, and each login gives a new one");
    }

    let Reply { message: grant, mut response } = response?;
    let stored = keep(&grant, &issuer(client), Some(grant.ttl_seconds), requested_at, sender);
    let stored = stored.ok_or_else(|| CliError::Unexpected("it has no grant".into()))?;
    handles.keep(session, vec![StoredGrant { is_approved: true, ..stored }])?;
    let document = response.body["data"].take();
    let is_for_values = grant.summary.action != USE;
    show(session, handles, document, &[grant])?;
    if is_for_values {
        session.output.hint("a refused `keyward run` or `keyward kv get` now uses it, too");
    }
    Ok(())
}

/// A slash would address another endpoint.
fn id(text: &str) -> Result<String, &'static str> {
    id_with("ar_", text.trim()).ok_or("the id of an access request: ar_…")
}
