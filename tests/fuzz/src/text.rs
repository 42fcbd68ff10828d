//! Short texts in requests and settings: schedules, times, identifiers, addresses and media types.

// The parser is private, and no target needs the rest of its crate.
#[path = "../../../server/features/team/src/access/until.rs"]
mod until;

use keyward_core::identity::scopes::Scopes;
use keyward_core::pipeline::grants::handle::Handle;
use keyward_core::runtime::cron::{Cron, Window};
use keyward_core::runtime::events::LogPosition;
use keyward_model::text::{decode, pasted, printable};
use keyward_model::{Id, SeededEntropy, Timestamp, Ulid};
use keyward_outbound::{Address, Destinations, InternalAddresses, ProxyException, ProxyUrl, may_connect};
use keyward_wire::cidr::Cidr;
use keyward_wire::{duration, gotext, media_type, path};

/// Fuzzes cron expressions. The next time is a later whole minute, and no match lies before it.
pub(crate) fn schedule(bytes: &[u8]) {
    let Ok(cron) = Cron::parse(&String::from_utf8_lossy(bytes)) else { return };
    assert_eq!(Cron::parse(cron.as_str()).as_ref(), Ok(&cron));
    // The last second of February in a leap year.
    let now = Timestamp::parse_rfc3339("2028-02-29T23:59:59Z").unwrap();
    let Some(next) = cron.next_after(now) else { return };
    assert!(next > now && next.seconds() % 60 == 0, "{cron}");
    assert_eq!(cron.last_until(next), Some(next), "{cron}");
    assert!(cron.last_until(next.plus_seconds(-1)).is_none_or(|last| last <= now), "{cron} skips a time");
    let window = Window { opens: cron, seconds: 90 };
    assert!(window.next_open(now).and_then(|opens| window.open_until(opens)).is_some(), "{}", window.opens);
}

pub(crate) fn schedules() -> Vec<Vec<u8>> {
    seeds(&[
        "0/15 2-4,22 * * MON-FRI",
        "0 0 29 2 *",
        "*/7 * 1,15 JAN-jun/2 0",
        "59 23 L * ?",
        "0 3 * * 5#2",
        "0 0 15W * *",
    ])
}

/// Fuzzes durations, times and the ends of access entries. Each reads back from the way it is written.
pub(crate) fn time(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    if let Ok(nanos) = duration::parse(&text) {
        // Fractions go through a float, as in Go.
        let again = duration::parse(&duration::format(nanos)).unwrap();
        assert!(again.abs_diff(nanos) <= 1, "{nanos} became {again}");
    }
    let now = Timestamp(0).plus_seconds(1 << 30);
    if let Ok(Some(end)) = until::parse_or_never(&text, now) {
        assert!(end > now);
        assert_eq!(until::parse(&end.rfc3339(), now).ok(), Some(end));
        assert_eq!(until::parse_fixed(&until::text(end)).ok(), Some(end));
    }
    if let Some(time) = Timestamp::parse_expiry(&text) {
        assert_eq!(Timestamp::parse_expiry(&time.expiry_rfc3339()), Some(time));
    }
}

pub(crate) fn times() -> Vec<Vec<u8>> {
    let times = ["2030-01-02T03:04:05.678901234+01:30", "1677-09-21T00:12:43.145224192Z", "9999-12-31T23:59:59Z"];
    let ends = ["2027-03-31", "03/04/27", "30d", "3m"];
    [seeds(&times), seeds(&ends), seeds(&["1h30m1.5s", "-2562047h47m16.854775808s", "106751d", "90", ".5µs"])].concat()
}

/// Fuzzes ids, handles of grants, positions of events, and scopes. Each id has one meaning, and reads back.
pub(crate) fn identifier(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    assert!(Id::from_uuid(&text).is_none_or(|id| id.to_uuid().eq_ignore_ascii_case(&text)));
    assert!(Ulid::parse(&text).is_none_or(|id| id.text() == bytes));
    assert!(Handle::parse(&text).is_none_or(|handle| handle.expose() == text));
    if let Some(position) = LogPosition::parse(&text) {
        assert_eq!(LogPosition::parse(&position.to_string()), Some(position));
        assert!(position.previous() < position || position.index == 0);
    }
    if let Ok(scopes) = Scopes::parse(&[text.into_owned()]) {
        assert!(Scopes::parse(&[scopes.names().join(" ")]).is_ok_and(|again| again == scopes));
    }
}

pub(crate) fn identifiers() -> Vec<Vec<u8>> {
    let (handle, id) = (Handle::generate(&SeededEntropy::new(1)), Id([0xab; 16]).to_uuid());
    seeds(&[
        handle.expose(),
        &id,
        "7ZZZZZZZZZZZZZZZZZZZZZZZZZ",
        "12.3",
        "18446744073709551615",
        "secrets.read  secrets.write",
    ])
}

/// Fuzzes networks and the addresses of services and proxies. Nothing is resolved or sent.
pub(crate) fn network(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    if let Ok(network) = Cidr::parse(&text) {
        assert!(network.covers(&network) && Cidr::parse(&network.to_string()).is_ok());
        assert!(text.parse().ok().is_none_or(|address| network.contains(address)));
    }
    let addresses =
        [Address::parse(&text, false).ok(), Address::parse_resource(&text, false).ok().map(|found| found.0)];
    for address in addresses.iter().flatten() {
        assert!(address.is_confidential() && address.port() > 0);
        assert!(address.host().parse().ok().is_none_or(|ip| may_connect(ip).is_ok()));
    }
    assert!(Address::parse(&text, true).ok().is_none_or(|address| address.is_https()));
    if let Ok(proxy) = ProxyUrl::parse(&text) {
        assert!(!ProxyUrl::parse(&proxy.to_string()).unwrap().has_credentials(), "{proxy} shows its credentials");
    }
    drop((Destinations::parse(text.split(',')), InternalAddresses::parse(text.split(','))));
    drop((keyward_policy::Destination::parse("http", &text, 443), ProxyException::parse(&text)));
}

pub(crate) fn networks() -> Vec<Vec<u8>> {
    seeds(&[
        "10.1.2.3/8",
        "::ffff:10.0.0.1",
        "https://Bücher.example:8200/prefix/",
        "http://[::1]:80/keys?a=b",
        "http://0x7f.1/",
        "user:p%40ss@proxy.example:3128",
        ".example.com,*.a.example:443,[fd00::1]:5432,10.0.0.0/8",
    ])
}

/// Fuzzes the encodings of files, the escaping of text for terminals and messages, paths, and media types.
pub(crate) fn text(bytes: &[u8]) {
    let Ok(text) = decode(bytes) else { return };
    assert!(!printable(&text).contains(|c: char| c.is_control() && c != '\n'));
    assert!(!gotext::quote(&text).contains(char::is_control));
    assert_eq!(pasted(pasted(&text)), pasted(&text));
    let clean = path::clean(&format!("/{text}"));
    assert!(path::clean(&clean) == clean && !clean.contains("//"), "{clean}");
    assert!(!clean.split('/').any(|segment| segment == "." || segment == ".."), "{clean}");
    if let Ok(kind) = media_type::read(&text) {
        assert_eq!(media_type::read(&kind), Ok(kind));
    }
}

pub(crate) fn texts() -> Vec<Vec<u8>> {
    let texts =
        ["\u{feff} a\x1b[0m\u{9b}\u{200b}\n", "a//./b/../../../c/", r#"Application/JSON; a="b\"c" ; charset=utf-8;"#];
    [seeds(&texts), vec![b"\xff\xfea\0\x3d\xd8\x00\xde".to_vec()]].concat()
}

fn seeds(texts: &[&str]) -> Vec<Vec<u8>> {
    texts.iter().map(|text| text.as_bytes().to_vec()).collect()
}
