//! The settings of CRLs, OCSP and `tidy`.

use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::rows::Applied;
use keyward_core::rows::folder::{self, Folder};
use keyward_core::runtime::worker::Worker;
use keyward_model::{Id, SecretBytes};
use keyward_state::Draft;
use keyward_wire::duration;
use keyward_wire::fields::{Field, Params};
use keyward_wire::response::ApiResponse;
use serde_json::{Map, Value};

use self::Setting::{Duration, Flag, Limit, Seconds};
use super::stored;

const HOUR: i64 = 3600;
const ENTRIES_DEFAULT: i64 = 100_000;
const ACCOUNT_BUFFER_DEFAULT_S: i64 = 30 * 24 * HOUR;

pub(super) static CRL: Schema = Schema {
    path: "config/crl",
    settings: &[
        ("expiry", Duration("72h")),
        ("disable", Flag),
        ("ocsp_disable", Flag),
        ("ocsp_expiry", Duration("12h")),
        ("auto_rebuild", Flag),
        ("auto_rebuild_grace_period", Duration("12h")),
        ("enable_delta", Flag),
        ("delta_rebuild_interval", Duration("15m")),
        ("cross_cluster_revocation", Flag),
        ("unified_crl", Flag),
        ("unified_crl_on_existing_paths", Flag),
        ("max_crl_entries", Limit(ENTRIES_DEFAULT)),
    ],
    check: check_crl,
};

pub(super) static AUTO_TIDY: Schema =
    Schema { path: "config/auto-tidy", settings: TIDY_SETTINGS, check: check_auto_tidy };
/// The parameters of a `tidy` request, which are stored with its progress.
pub(super) static TIDY: Schema =
    Schema { path: "tidy-status", settings: TIDY_SETTINGS.split_at(6).1, check: check_tidy };

/// The first six are only those of `config/auto-tidy`.
const TIDY_SETTINGS: &[(&str, Setting)] = &[
    ("enabled", Flag),
    ("interval_duration", Seconds(12 * HOUR)),
    ("min_startup_backoff_duration", Seconds(300)),
    ("max_startup_backoff_duration", Seconds(900)),
    ("maintain_stored_certificate_counts", Flag),
    ("publish_stored_certificate_count_metrics", Flag),
    ("tidy_cert_store", Flag),
    ("tidy_revoked_certs", Flag),
    ("tidy_revoked_cert_issuer_associations", Flag),
    ("tidy_expired_issuers", Flag),
    ("tidy_move_legacy_ca_bundle", Flag),
    ("tidy_acme", Flag),
    ("tidy_cross_cluster_revoked_certs", Flag),
    ("tidy_revocation_queue", Flag),
    ("tidy_cert_metadata", Flag),
    ("tidy_cmpv2_nonce_store", Flag),
    ("safety_buffer", Seconds(72 * HOUR)),
    ("issuer_safety_buffer", Seconds(365 * 24 * HOUR)),
    ("acme_account_safety_buffer", Seconds(ACCOUNT_BUFFER_DEFAULT_S)),
    ("revocation_queue_safety_buffer", Seconds(48 * HOUR)),
    ("pause_duration", Duration("0s")),
];

/// A group of settings, whose row is the `data` of a read.
pub(super) struct Schema {
    pub(super) path: &'static str,
    settings: &'static [(&'static str, Setting)],
    /// Returns a warning, if any.
    check: fn(&mut Settings) -> Checked,
}

type Checked = Result<Option<&'static str>, Refusal>;

/// The type of a setting, with its default.
#[derive(Clone, Copy)]
enum Setting {
    Flag,
    Seconds(i64),
    /// Reported as it was written.
    Duration(&'static str),
    /// Positive, or -1 for none.
    Limit(i64),
}

pub(super) struct Settings(pub(super) Map<String, Value>);

impl Schema {
    pub(super) fn find(&self, worker: &Worker, mount: Id) -> Result<Settings, Refusal> {
        self.decode(folder::get_body(&mut Applied::of(worker)?, mount, self.path)?)
    }

    pub(super) fn get(&self, draft: &mut Draft<'_>, mount: Id) -> Result<Settings, Refusal> {
        self.decode(folder::get_body(draft, mount, self.path)?)
    }

    pub(super) fn put(&self, draft: &mut Draft<'_>, mount: Id, settings: &Settings) -> Result<(), Refusal> {
        Folder::TOP.put(draft, mount, self.path, &settings.0)?;
        if self.path == CRL.path { stored::renew_crls(draft, mount) } else { Ok(()) }
    }

    pub(super) fn decode(&self, body: Option<SecretBytes>) -> Result<Settings, Refusal> {
        let Some(body) = body else { return Ok(self.defaults()) };
        serde_json::from_slice(body.expose()).map(Settings).map_err(|error| Refusal::damaged(self.path, error))
    }

    pub(super) fn defaults(&self) -> Settings {
        let default = |setting: Setting| match setting {
            Flag => Value::from(false),
            Seconds(number) | Limit(number) => number.into(),
            Duration(text) => text.into(),
        };
        Settings(self.settings.iter().map(|&(name, setting)| (name.to_owned(), default(setting))).collect())
    }

    pub(super) fn fields(&self) -> Vec<Field> {
        let fields = self.settings.iter().map(|&(name, setting)| match setting {
            Flag => Field::bool(name),
            Seconds(_) => Field::duration(name),
            Duration(_) => Field::text(name),
            Limit(_) => Field::int(name),
        });
        fields.collect()
    }

    /// Applies the parameters that are present. Returns a warning, if any.
    pub(super) fn update(&self, settings: &mut Settings, params: &Params<'_>) -> Checked {
        for &(name, setting) in self.settings {
            let given: Option<Value> = match setting {
                Flag => params.bool(name)?.map(Value::from),
                Seconds(_) => params.duration(name)?.map(Value::from),
                Limit(_) => params.int(name)?.filter(|limit| *limit > 0 || *limit == -1).map(Value::from),
                Duration(_) => params.string(name)?.filter(|text| !text.is_empty()).map(Value::from),
            };
            let Some(given) = given else { continue };
            if let Some(text) = given.as_str() {
                check_duration(name, text).map_err(Refusal::malformed)?;
            }
            settings.set(name, given);
        }
        (self.check)(settings)
    }

    pub(super) fn read(&self, context: &Context<'_>) -> Result<ApiResponse, Refusal> {
        Ok(ApiResponse::data(&Value::Object(self.find(context.worker, context.mount()?.id)?.0)))
    }

    pub(super) async fn write(&self, context: &Context<'_>) -> Result<ApiResponse, Refusal> {
        let mount = context.mount()?.id;
        let decide = |draft: &mut Draft<'_>| {
            let mut settings = self.get(draft, mount)?;
            let warning = self.update(&mut settings, context.params)?;
            self.put(draft, mount, &settings)?;
            let mut response = ApiResponse::data(&Value::Object(settings.0));
            warning.into_iter().for_each(|warning| response.warn(warning.to_owned()));
            Ok(context.with_parameter_warnings(response, &self.fields()))
        };
        context.write_with_response(decide, Ok).await
    }
}

impl Settings {
    pub(super) fn is_on(&self, name: &str) -> bool {
        self.0.get(name) == Some(&Value::Bool(true))
    }

    pub(super) fn text(&self, name: &str) -> &str {
        self.0.get(name).and_then(Value::as_str).unwrap_or_default()
    }

    /// A number, or a duration in seconds.
    pub(super) fn number(&self, name: &str) -> i64 {
        self.0.get(name).and_then(Value::as_i64).unwrap_or_else(|| self.nanos(name) / 1_000_000_000)
    }

    pub(super) fn set(&mut self, name: &str, value: Value) {
        self.0.insert(name.to_owned(), value);
    }

    pub(super) fn has_tidy_operation(&self) -> bool {
        self.0.keys().any(|name| name.starts_with("tidy_") && self.is_on(name))
    }

    fn nanos(&self, name: &str) -> i64 {
        duration::parse(self.text(name)).unwrap_or(0)
    }
}

/// Refuses `delta` or `unified` CRLs.
pub(super) fn unsupported(kind: &str) -> Refusal {
    Refusal::malformed(format!(
        "{kind} CRLs are not supported: use the complete CRL, which has every revocation at once"
    ))
}

fn check_duration(name: &str, text: &str) -> Result<(), String> {
    match (duration::parse(text), name) {
        _ if text.len() > 64 => Err(format!("given {name} is too long")),
        (Ok(0..), _) => Ok(()),
        (Ok(_), "pause_duration") => Err("received invalid, negative pause_duration".into()),
        (Ok(nanos), _) => Err(format!("{name} must be greater than or equal to 0 got: {}", duration::format(nanos))),
        (Err(why), "pause_duration") => Err(format!("Error parsing pause_duration: {why}")),
        (Err(why), _) => Err(format!("given {name} could not be decoded: {why}")),
    }
}

fn check_crl(settings: &mut Settings) -> Checked {
    for name in ["enable_delta", "cross_cluster_revocation", "unified_crl", "unified_crl_on_existing_paths"] {
        if settings.is_on(name) {
            return Err(unsupported(&format!("{name}: {}", if name == "enable_delta" { "delta" } else { "unified" })));
        }
    }
    if settings.number("expiry") < 1 {
        return Err(Refusal::malformed("expiry must be at least one second"));
    }
    if settings.is_on("auto_rebuild") && settings.nanos("auto_rebuild_grace_period") >= settings.nanos("expiry") {
        return Err(Refusal::malformed(format!(
            "CRL auto-rebuilding grace period ({}) must be strictly shorter than CRL expiry ({}) value when \
             auto-rebuilding of CRLs is enabled",
            settings.text("auto_rebuild_grace_period"),
            settings.text("expiry")
        )));
    }
    let has_limit = ![-1, ENTRIES_DEFAULT].contains(&settings.number("max_crl_entries"));
    Ok(has_limit.then_some("max_crl_entries has no effect: a revocation is never refused for the size of the CRL"))
}

fn check_tidy(settings: &mut Settings) -> Checked {
    if let Some(name) = settings.0.keys().find(|name| name.ends_with("safety_buffer") && settings.number(name) < 1) {
        return Err(Refusal::malformed(format!("{name} must be greater than zero")));
    }
    if settings.is_on("tidy_cert_metadata") {
        return Err(Refusal::malformed("tidy_cert_metadata: certificate metadata is not supported"));
    }
    settings.set("pause_duration", duration::format(settings.nanos("pause_duration")).into());
    let is_changed = settings.number("acme_account_safety_buffer") != ACCOUNT_BUFFER_DEFAULT_S;
    Ok(is_changed.then_some("acme_account_safety_buffer has no effect: unused ACME accounts expire by themselves"))
}

fn check_auto_tidy(settings: &mut Settings) -> Checked {
    let warning = check_tidy(settings)?;
    if settings.is_on("enabled") && !settings.has_tidy_operation() {
        return Err(Refusal::malformed(
            "Auto-tidy enabled but no tidy operations were requested. Enable one, such as tidy_cert_store.",
        ));
    }
    if settings.number("max_startup_backoff_duration") < settings.number("min_startup_backoff_duration") {
        return Err(Refusal::malformed(
            "max_startup_backoff_duration must be greater or equal to min_startup_backoff_duration",
        ));
    }
    let has_counts = settings.is_on("maintain_stored_certificate_counts");
    if settings.is_on("publish_stored_certificate_count_metrics") && !has_counts {
        return Err(Refusal::malformed(
            "publish_stored_certificate_count_metrics needs maintain_stored_certificate_counts",
        ));
    }
    if !settings.is_on("enabled") {
        return Ok(Some(
            "expired certificates are removed even without auto-tidy; raise safety_buffer to keep them longer",
        ));
    }
    Ok(has_counts
        .then_some("stored certificates are not counted; `keyward report certificates` lists them")
        .or(warning))
}
