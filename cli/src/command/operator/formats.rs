//! The format of the data: which one is in use, which one each node knows, and the switch to a newer one.

use clap::Args;
use keyward_api::cluster::{Member, Members};
use serde_json::{Value, json};

use crate::command::Session;
use crate::command::operator::cells::{cell_of, cell_or_dash};
use crate::error::CliError;
use crate::input;
use crate::output::{Format, Output};

/// Which format to use.
#[derive(Args, Debug)]
#[command(after_help = "A feature that needs a newer format switches it on by itself, when it is first used.\n\
                        Afterwards no node can go back to an older release.")]
pub(crate) struct Formats {
    /// Switch on the newest format now; afterwards no node can go back to an older release
    #[arg(long)]
    upgrade: bool,
    /// Do not ask
    #[arg(long, short = 'y', requires = "upgrade")]
    yes: bool,
}

/// Shows the formats, or switches on the newest.
///
/// # Errors
/// Refused, or a member does not know it.
pub(crate) fn run(session: &mut Session, arguments: &Formats) -> Result<(), CliError> {
    let client = session.client()?.plain();
    if arguments.upgrade {
        let asks = !arguments.yes && !session.global.only_shows() && input::is_attended();
        let question = "no node can go back to an older release afterwards. To go on, type `upgrade`";
        if asks && !input::agreed(question, "upgrade")? {
            return Err(CliError::Usage("nothing was changed; --yes switches without asking".into()));
        }
        client.post("sys/cluster/formats", &json!({}))?;
        return session.output.say("the newest format is in use: no node can go back to an older release");
    }
    let (data, _) = super::read_data::<Members>(&client, "sys/cluster/members")?.unwrap_or_default();
    let Some(formats) = &data.formats else {
        return Err(CliError::Absent("the node that leads knows format 1 only: upgrade it first".into(), None));
    };
    let part = |member: &Member| json!({ "name": member.name, "version": member.version, "knows": member.format });
    let members: Vec<Value> = data.members.iter().map(part).collect();
    let row = |member: &Member| {
        vec![cell_or_dash(member.name.as_ref()), cell_or_dash(member.version.as_ref()), cell_or_dash(member.format)]
    };
    let rows: Vec<_> = data.members.iter().map(row).collect();
    let document = json!({
        "in_use": formats.in_use,
        "known_by_all": formats.known_by_all,
        "members": members,
    });
    if session.output.format() == Format::Table && session.output.field().is_none() {
        session.output.text(&format!("Format {} of the data is in use.\n\n", cell_of(&formats.in_use)))?;
    }
    session.output.rows(&document, &["Name", "Version", "Knows Format"], &rows)?;
    remark(&mut session.output, &data);
    Ok(())
}

/// Says so if every member knows a newer format than the one in use.
pub(crate) fn remark(output: &mut Output, data: &Members) {
    if let Some(formats) = &data.formats
        && let (Some(in_use), Some(known)) = (formats.in_use, formats.known_by_all)
        && in_use < known
    {
        output.hint(&format!(
            "every node knows format {known} of the data, but format {in_use} is in use: a node can still go back to an older release\n\
             the first feature that needs format {known} ends that, or `keyward operator formats -upgrade`"
        ));
    }
}
