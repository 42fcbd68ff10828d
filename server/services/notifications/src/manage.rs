//! The handlers of `sys/notifications`. The server declares their endpoints, since it supplies the [`Gate`].
//!
//! A channel is a URL that receives notifications. Its name and events are stored in its `Queue`, and its URL, format
//! and signing keys in its `Channel`.

use keyward_api::Hidden;
use keyward_api::envelope::KeyList;
use keyward_api::hooks::SigningKeyRequest;
use keyward_api::notifications::{ChannelStatus, Status};
use keyward_api::routes::notifications as routes;
use keyward_core::audit::caller_name::Subject;
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::declared::respond;
use keyward_core::pipeline::listing;
use keyward_core::runtime::pause;
use keyward_model::Secret;
use keyward_model::text::pasted;
use keyward_state::Draft;
use keyward_wire::duration;
use keyward_wire::response::ApiResponse;

use crate::channel::{self, Channel};
use crate::delivery::{self, Deliveries};
use crate::notification::{Notification, TOPICS};
use crate::payload::Format;
use crate::queue::{self, Message, Queue, enqueue};
use crate::signature::{self, OVERLAP_DEFAULT_S, SigningKey};
use crate::status;

/// Maximum number of channels.
const CHANNELS_MAX: usize = 32;
/// Maximum length of a name or an event, in bytes.
const NAME_BYTES_MAX: usize = 64;
/// Maximum number of entries in `events`.
const EVENTS_MAX: usize = 32;
/// Maximum length of a URL, in bytes.
const URL_BYTES_MAX: usize = 2048;
/// Maximum size of `ca_cert`, in bytes.
const CA_BYTES_MAX: usize = 64 << 10;

/// Decides, in the command that would make it, about a change after which a receiver may miss notifications.
pub type Gate = fn(&Context<'_>, &mut Draft<'_>, &Weakening<'_>) -> Result<(), Refusal>;

/// A change that a [`Gate`] decides about. Its texts hold no secret, and differ for any two changes.
#[derive(Debug)]
pub struct Weakening<'a> {
    /// The name of the channel.
    pub name: &'a str,
    /// Its settings, one on each line.
    pub before: &'a str,
    /// The same after the change; `None` if the channel is deleted.
    pub after: Option<&'a str>,
}

/// Lists the names of the channels.
///
/// # Errors
/// There are none, or a row cannot be read.
pub fn list(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let keys =
        listing::page(context, status::channels(context.worker)?.into_iter().map(|channel| channel.name).collect())?;
    if keys.is_empty() { Err(Refusal::Absent) } else { respond(&routes::LIST_CHANNELS, &KeyList { keys }) }
}

/// Shows all channels.
///
/// # Errors
/// A row cannot be read.
pub fn read_all(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    respond(&routes::GET_NOTIFICATION_STATUS, &Status { channels: status::channels(context.worker)? })
}

/// Shows one channel.
///
/// # Errors
/// It does not exist, or a row cannot be read.
pub fn read(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    let queue = find(context, name)?.ok_or(Refusal::Absent)?;
    respond(&routes::GET_CHANNEL, &status::of(context.worker, &queue)?)
}

/// Creates a channel, or changes the given settings of one. Only the creation returns the signing key.
///
/// # Errors
/// A setting is malformed or not allowed, the gate refuses, or the write fails.
pub async fn write(context: &Context<'_>, name: &str, gate: Gate) -> Result<ApiResponse, Refusal> {
    let request = context.input(&routes::SET_CHANNEL)?;
    if !is_name(name) {
        return Err(Refusal::malformed(format!("the name of a channel is 1 to {NAME_BYTES_MAX} of a-z, 0-9, - and _")));
    }
    let url = text(request.url.as_ref().map(Hidden::expose), "url", URL_BYTES_MAX)?;
    let ca_cert = text(request.ca_cert.as_deref(), "ca_cert", CA_BYTES_MAX)?;
    let unknown_format = || Refusal::malformed("`format` must be `json`, `slack` or `teams`");
    let format = text(request.format.as_deref(), "format", NAME_BYTES_MAX)?;
    let format = format.map(|name| Format::named(name.expose()).ok_or_else(unknown_format)).transpose()?;
    let events = request.events.as_deref().map(events).transpose()?;
    // Loading the authorities takes too long for the lock of a write.
    let known = find(context, name)?.map(|queue| channel::load(context.worker, queue.id)).transpose()?;
    let (known_url, known_ca) = known.map(|known| (known.url, known.ca_cert)).unzip();
    let url = url.or(known_url).ok_or(Refusal::malformed("`url` is missing"))?;
    let ca_cert = ca_cert.map(|pem| pem.expose().clone()).or(known_ca.flatten()).filter(|pem| !pem.is_empty());
    delivery::CHANNELS.client(&context.worker.app, url.expose(), ca_cert.as_deref())?;
    let usual_format = Format::of_url(url.expose());

    let decide = |draft: &mut Draft<'_>| {
        let url = Secret::new(url.expose().clone());
        let ca_cert = ca_cert.clone();
        let Some(known) = queue::get(draft)?.into_iter().find(|queue| queue.name == name) else {
            let format = format.unwrap_or(usual_format);
            let key = new_key(request.signing_key.as_ref(), draft)?;
            let channel = Channel { url, format, ca_cert, key, previous_keys: Vec::new() };
            create(context, draft, name, events.clone().unwrap_or_default(), &channel)?;
            return Ok(Some(channel.key));
        };

        if request.signing_key.is_some() {
            return Err(Refusal::malformed(
                "the channel exists: change its key with `keyward notifications rotate-key`",
            ));
        }

        let old = channel::get(draft, known.id)?;
        let queue = known.clone();
        let queue = Queue { events: events.clone().unwrap_or(queue.events), ..queue };
        let before = describe(draft, &known, &old);
        let same_origin = old.origin();
        let mut channel = Channel { url, ca_cert, ..old };
        channel.format = format.unwrap_or(if channel.origin() == same_origin { channel.format } else { usual_format });

        let after = describe(draft, &queue, &channel);
        if after == before {
            return Ok(None);
        }

        // Only adding events needs no decision. With fewer events, or another URL, format or authority, the receiver
        // may miss notifications.
        if !queue.takes_all_of(&known) || describe(draft, &known, &channel) != before {
            gate(context, draft, &Weakening { name, before: &before, after: Some(&after) })?;
        }

        enqueue(draft, &notice(context, "changed", name, &channel)?)?;
        channel::put(draft, known.id, &channel)?;
        queue::update(draft, known.id, |stored| stored.events.clone_from(&queue.events)).map(|()| None)
    };
    let key = context.write(decide).await?;
    respond(&routes::SET_CHANNEL, &status_with_key(context, name, key.as_ref())?)
}

/// Deletes a channel, with the notifications that wait for it.
///
/// # Errors
/// The gate refuses, or the write fails.
pub async fn delete(context: &Context<'_>, name: &str, gate: Gate) -> Result<ApiResponse, Refusal> {
    let decide = |draft: &mut Draft<'_>| {
        let Some(queue) = queue::get(draft)?.into_iter().find(|queue| queue.name == name) else { return Ok(()) };
        let channel = channel::get(draft, queue.id)?;
        let before = describe(draft, &queue, &channel);
        gate(context, draft, &Weakening { name, before: &before, after: None })?;
        channel::remove(draft, queue.id)?;
        queue::update(draft, queue.id, |queue| queue.name.clear())?;
        queue::clear(draft, queue.id)?;
        enqueue(draft, &notice(context, "deleted", name, &channel)?.field("undelivered", queue.len()))
    };
    context.write_no_content(decide).await
}

/// Replaces the signing key. No earlier key signs for longer than `overlap`.
///
/// # Errors
/// The channel does not exist, the gate refuses, or the write fails.
pub async fn rotate_key(context: &Context<'_>, name: &str, gate: Gate) -> Result<ApiResponse, Refusal> {
    let request = context.input(&routes::ROTATE_CHANNEL_KEY)?;
    let overlap_s = overlap_s(&request)?;
    let decide = |draft: &mut Draft<'_>| {
        let queue = queue::get(draft)?.into_iter().find(|queue| queue.name == name).ok_or_else(channel::absent)?;
        let mut channel = channel::get(draft, queue.id)?;
        let key = new_key(request.signing_key.as_ref(), draft)?;

        // A receiver that checks signatures refuses all calls once the key that it knows has ended.
        let before = describe(draft, &queue, &channel);
        let given = request.signing_key.as_ref().map(|_| fingerprint(draft, key.to_text().expose()));
        let after =
            format!("{before}new signing key: {}\noverlap: {overlap_s}s\n", given.as_deref().unwrap_or("generated"));
        gate(context, draft, &Weakening { name, before: &before, after: Some(&after) })?;
        signature::replace((&mut channel.key, &mut channel.previous_keys), key, draft.wall_time(), overlap_s)?;
        enqueue(draft, &notice(context, "changed", name, &channel)?.field("signing_key", "replaced"))?;
        channel::put(draft, queue.id, &channel).map(|()| channel.key)
    };
    let key = context.write(decide).await?;
    respond(&routes::ROTATE_CHANNEL_KEY, &status_with_key(context, name, Some(&key))?)
}

/// Sends the event `channel.test` at once, past the queue. A failure of the receiver is a result, not an error.
///
/// # Errors
/// The channel does not exist, the server is paused after a restore, or the audit record cannot be written.
pub async fn test(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    let worker = context.worker;
    let queue = find(context, name)?.ok_or_else(channel::absent)?;
    pause::ensure_resumed(worker)?;

    let notification = Notification::new("channel.test", "This is a test of a notification channel");
    let notification = notification.field("channel", name).field("by", caller(context)?);
    let message = Message::new(&notification, worker.app.barrier.now(), worker.app.barrier.entropy());
    context.audit_before_effect().await?;

    let result = delivery::send(worker, queue.id, &message).await;
    if result.is_ok() {
        worker.app.state::<Deliveries>().note_success(queue.id);
    }
    let result = result.map_err(|failure| format!("the channel `{name}` failed: {}", failure.cause));
    respond(&routes::TEST_CHANNEL, &result.into())
}

fn create(
    context: &Context<'_>,
    draft: &mut Draft<'_>,
    name: &str,
    events: Vec<String>,
    channel: &Channel,
) -> Result<(), Refusal> {
    enqueue(draft, &notice(context, "created", name, channel)?)?;
    let mut queues = queue::get(draft)?;
    let mut id = [0; 8];
    if queues.len() >= CHANNELS_MAX {
        return Err(Refusal::malformed(format!("there are {CHANNELS_MAX} channels: delete one first")));
    }
    draft.entropy().fill(&mut id);
    let id = u64::from_be_bytes(id);
    queues.push(Queue { id, name: name.to_owned(), events, ..Queue::default() });
    queue::put(draft, &queues)?;
    channel::put(draft, id, channel)
}

fn notice(context: &Context<'_>, verb: &str, name: &str, channel: &Channel) -> Result<Notification, Refusal> {
    let notification = Notification::new(format!("channel.{verb}"), format!("A notification channel was {verb}"));
    Ok(notification.field("channel", name).field("origin", channel.origin()).field("by", caller(context)?))
}

/// The name that people know. The name in rules may have the accessor of a token.
fn caller(context: &Context<'_>) -> Result<String, Refusal> {
    Ok(Subject::of(context.worker, context.session()?).name().to_owned())
}

/// The settings as a text for the gate. The URL may hold a secret, so only its origin and a fingerprint appear.
fn describe(draft: &Draft<'_>, queue: &Queue, channel: &Channel) -> String {
    format!(
        "url: {}/… ({})\nformat: {}\nevents: {}\nca_cert: {}\n",
        channel.origin(),
        fingerprint(draft, channel.url.expose()),
        channel.format.name(),
        if queue.events.is_empty() { "all".to_owned() } else { queue.events.join(", ") },
        channel.ca_cert.as_deref().map_or_else(|| "none".to_owned(), |pem| fingerprint(draft, pem)),
    )
}

/// A keyed hash, so that it confirms no guess of the text.
fn fingerprint(draft: &Draft<'_>, text: &str) -> String {
    let input = Secret::new([b"notification channel\0", text.as_bytes()].concat());
    hex::encode(&draft.keyring().token_hash(input.expose())[..16])
}

fn status_with_key(context: &Context<'_>, name: &str, key: Option<&SigningKey>) -> Result<ChannelStatus, Refusal> {
    let status = status::of(context.worker, &find(context, name)?.ok_or_else(channel::absent)?)?;
    Ok(ChannelStatus { signing_key: key.map(|key| Hidden(key.to_text())), ..status })
}

fn find(context: &Context<'_>, name: &str) -> Result<Option<Queue>, Refusal> {
    Ok(queue::load(context.worker)?.into_iter().find(|queue| queue.name == name))
}

/// The `signing_key` of the request, or else a generated one.
///
/// # Errors
/// It is malformed.
pub fn new_key(given: Option<&Hidden>, draft: &Draft<'_>) -> Result<SigningKey, Refusal> {
    given.map_or_else(|| Ok(SigningKey::generate(draft.entropy())), |text| SigningKey::parse(text.expose()))
}

/// The seconds for which the keys that a request replaces still sign.
///
/// # Errors
/// `overlap` is no duration, or is negative.
pub fn overlap_s(request: &SigningKeyRequest) -> Result<i64, Refusal> {
    let Some(text) = &request.overlap else { return Ok(OVERLAP_DEFAULT_S) };
    let seconds = duration::parse(text).ok().map(|nanos| nanos / 1_000_000_000).filter(|seconds| *seconds >= 0);
    seconds.ok_or(Refusal::malformed("`overlap` must be a duration from 0, such as 1h"))
}

/// Parses `events`. The result is empty for all events.
fn events(entries: &[String]) -> Result<Vec<String>, Refusal> {
    let entries = entries.iter().flat_map(|entry| entry.split(',')).map(pasted).filter(|entry| !entry.is_empty());
    let mut events: Vec<_> =
        entries.take(EVENTS_MAX + 1).map(|it| it.trim_end_matches(".*").replace('-', "_")).collect();

    let is_event = |event: &String| {
        let (topic, verb) = event.split_once('.').unwrap_or((event, "all"));
        event == "*" || (TOPICS.contains(&topic) && is_name(verb))
    };
    if events.len() > EVENTS_MAX || !events.iter().all(is_event) {
        return Err(Refusal::malformed(format!(
            "`events` is `*`, or up to {EVENTS_MAX} topics ({}) and events like `break_glass.requested`",
            TOPICS.join(", ")
        )));
    }

    events.sort_unstable();
    events.dedup();
    Ok(if events.iter().any(|event| event == "*") { Vec::new() } else { events })
}

fn is_name(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"-_".contains(&byte);
    (1..=NAME_BYTES_MAX).contains(&text.len()) && text.bytes().all(is_allowed)
}

fn text(given: Option<&str>, name: &str, bytes_max: usize) -> Result<Option<Secret<String>>, Refusal> {
    let Some(text) = given else { return Ok(None) };
    if text.len() > bytes_max {
        return Err(Refusal::malformed(format!("`{name}` must be at most {bytes_max} bytes")));
    }
    Ok(Some(Secret::new(pasted(text).trim_matches(['"', '\'']).to_owned())))
}
