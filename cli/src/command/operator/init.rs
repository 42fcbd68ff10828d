//! `operator init`: the keys of a new server.

use clap::Args;
use keyward_model::Secret;
use keyward_sdk::Client;
use serde_json::{Map, Value, json};

use crate::command::Session;
use crate::error::CliError;
use crate::input;
use crate::output::{Format, cell};

/// How the key is shared out.
#[derive(Args, Debug, Default)]
pub(crate) struct Init {
    /// Shares of the key, for a server that people open by shares [default: 5]
    #[arg(long, short = 'n', value_name = "NUMBER")]
    key_shares: Option<u64>,
    /// Shares that unseal together [default: 3]
    #[arg(long, short = 't', value_name = "NUMBER")]
    key_threshold: Option<u64>,
    /// Shares of the recovery key: they open the server if its key file, passphrase or shares are lost
    #[arg(long, value_name = "NUMBER")]
    recovery_shares: Option<u64>,
    /// Recovery shares that count together
    #[arg(long, value_name = "NUMBER")]
    recovery_threshold: Option<u64>,
    /// Only show whether it is initialised: exit code 0 if so, 2 if not, 1 without an answer
    #[arg(long)]
    status: bool,
}

/// Makes the keys, or shows whether there are any.
///
/// # Errors
/// Refused, or arguments that do not go with the server's seal.
pub(crate) fn run(session: &mut Session, arguments: &Init) -> Result<(), CliError> {
    if arguments.status { status(session) } else { init(session, arguments) }
}

fn status(session: &mut Session) -> Result<(), CliError> {
    let answer = match session.client()?.get("sys/init", &[]) {
        Ok(answer) => answer,
        Err(error) => {
            session.output.hint(CliError::from(error).explain().trim_end());
            return Err(CliError::Quiet(1));
        }
    };
    let body = answer.map_or(Value::Null, |answer| answer.body);
    match body["initialized"].as_bool() {
        Some(true) => session.output.say("the server is initialised"),
        _ => {
            session.output.say("the server is not initialised")?;
            Err(CliError::Quiet(2))
        }
    }
}

/// The keys of a server that was just initialised.
pub(crate) struct NewKeys {
    client: Client,
    asked: Value,
    made: Value,
}

impl NewKeys {
    /// Initialises a server as the command does without flags, and shows its keys. Programs get them as the member `init` of a
    /// document, which the caller ends.
    ///
    /// # Errors
    /// Refused, or the output cannot be written.
    pub(crate) fn make_and_show(session: &mut Session) -> Result<Self, CliError> {
        let client = session.client_with(None)?;
        let (asked, made) = make_keys(&client, &Init::default())?;
        let lost = |error| not_shown(&asked, error);
        if session.output.format() == Format::Table {
            session.output.text(&format!("{}\n", shown(&made))).map_err(lost)?;
            session.output.hint("Keep all of that: it is not shown again.");
        } else {
            session.output.begin_document("init", &made).map_err(lost)?;
        }
        Ok(Self { client, asked, made })
    }

    /// Unseals the server, and gives the root token.
    ///
    /// # Errors
    /// Refused.
    pub(crate) fn unseal(&self) -> Result<Secret<String>, CliError> {
        let Self { client, asked, made } = self;
        let mut keys = made["keys_base64"].as_array().into_iter().flatten().chain(asked.get("passphrase"));
        while client.get("sys/seal-status", &[])?.is_some_and(|status| status.body["sealed"] == json!(true))
            && let Some(key) = keys.next()
        {
            client.put("sys/unseal", &json!({ "key": key }))?;
        }
        Ok(Secret::new(cell(&made["root_token"])))
    }
}

/// What was asked, and the answer.
fn make_keys(client: &Client, arguments: &Init) -> Result<(Value, Value), CliError> {
    let status = client.get("sys/seal-status", &[])?.map_or(Value::Null, |answer| answer.body);
    let seal = &status["type"];
    if seal == "keyfile" && status["initialized"] == json!(false) {
        arguments.refuse_key_shares()?;
    }
    let shamir = seal == "shamir";
    let mut body = Map::new();
    for (name, given, default) in [
        ("secret_shares", arguments.key_shares, shamir.then_some(5)),
        ("secret_threshold", arguments.key_threshold, shamir.then_some(3)),
        ("recovery_shares", arguments.recovery_shares, None),
        ("recovery_threshold", arguments.recovery_threshold, None),
    ] {
        if let Some(number) = given.or(default) {
            body.insert(name.into(), number.into());
        }
    }
    if seal == "passphrase" {
        body.insert("passphrase".into(), input::new_secret("passphrase")?.as_str().into());
    }
    let asked = Value::Object(body);
    let answer = client.put("sys/init", &asked)?.body;
    Ok((asked, answer))
}

/// Shares and root token, for people.
fn shown(answer: &Value) -> String {
    let mut text = String::new();
    for (list, label) in [("keys_base64", "Unseal Key"), ("recovery_keys_base64", "Recovery Key")] {
        for (index, share) in answer[list].as_array().into_iter().flatten().enumerate() {
            text.push_str(&format!("{label} {}: {}\n", index + 1, cell(share)));
        }
    }
    text + &format!("\nInitial Root Token: {}\n", cell(&answer["root_token"]))
}

fn init(session: &mut Session, arguments: &Init) -> Result<(), CliError> {
    let mut like =
        json!({ "root_token": "", "keys": [], "keys_base64": [], "recovery_keys": [], "recovery_keys_base64": [] });
    add_names_of_vault(&mut like, &Value::Null);
    session.output.check_field(&like)?;
    let (asked, mut answer) = make_keys(&session.client_with(None)?, arguments)?;
    if session.output.format() != Format::Table || session.output.field().is_some() {
        add_names_of_vault(&mut answer, &asked);
        return session.output.document(&answer).map_err(|error| not_shown(&asked, error));
    }
    session.output.text(&shown(&answer)).map_err(|error| not_shown(&asked, error))?;
    if answer["keys_base64"].as_array().is_none_or(Vec::is_empty) {
        session.output.hint("\nThe root token is not shown again. Next: keyward login");
    } else {
        let often = match asked["secret_threshold"].as_u64() {
            Some(threshold @ 2..) => format!(", {threshold} times, each time with another share"),
            _ => String::new(),
        };
        session.output.hint(&format!(
            "\nKeep the shares apart from each other and from the server: whoever has enough of them has everything,\n\
             and without them nobody has anything. They are not shown again.\n\
             Next: keyward operator unseal{often}"
        ));
    }
    Ok(())
}

/// The keys exist and could not be shown. WHY not the error of the output: a closed pipe ends other commands in silence.
fn not_shown(asked: &Value, error: CliError) -> CliError {
    let why = match error {
        CliError::Output(error) => error.kind().to_string(),
        other => other.explain().trim_start_matches("error: ").trim_end().to_owned(),
    };
    let way_out = match asked.get("secret_shares") {
        Some(_) => "nobody can unseal it; it holds no data yet: stop it, empty its data folder, and begin again",
        None => "its key file or passphrase gives another root token: `keyward operator generate-root`",
    };
    CliError::Server(format!(
        "the server is initialised, but its keys and its root token could not be written: {why}\n{way_out}"
    ))
}

impl Init {
    /// Shares of a key that lies in a file are not what anybody wants: says what they may have meant.
    fn refuse_key_shares(&self) -> Result<(), CliError> {
        if self.key_shares.is_none() && self.key_threshold.is_none() {
            return Ok(());
        }
        let (shares, threshold) = (self.key_shares.unwrap_or(5), self.key_threshold.unwrap_or(3));
        Err(CliError::Server(format!(
            "this server is opened by its key file, so its key has no shares; nothing was done\n\
             for shares that open it if the file is lost:\n\
             \x20 keyward operator init -recovery-shares={shares} -recovery-threshold={threshold}\n\
             for a server that people open by shares, stop it, and start it with an empty data folder:\n\
             \x20 keyward server -seal=shamir     # or seal.kind = \"shamir\" in the configuration\n\
             \x20 keyward operator init -key-shares={shares} -key-threshold={threshold}"
        )))
    }
}

/// Adds the members that `vault operator init -format=json` writes, for scripts that read those.
fn add_names_of_vault(answer: &mut Value, asked: &Value) {
    let list = |name: &str| if answer[name].is_array() { answer[name].clone() } else { json!([]) };
    let number = |name: &str, whole: u64| asked[name].as_u64().unwrap_or(whole);
    let added = json!({
        "unseal_keys_b64": list("keys_base64"),
        "unseal_keys_hex": list("keys"),
        "unseal_shares": number("secret_shares", 1),
        "unseal_threshold": number("secret_threshold", 1),
        "recovery_keys_b64": list("recovery_keys_base64"),
        "recovery_keys_hex": list("recovery_keys"),
        "recovery_keys_shares": number("recovery_shares", 0),
        "recovery_keys_threshold": number("recovery_threshold", 0),
    });
    if let (Some(answer), Value::Object(added)) = (answer.as_object_mut(), added) {
        answer.extend(added);
    }
}
