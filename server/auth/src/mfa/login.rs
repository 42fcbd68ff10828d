//! The second factor of a login, for every auth method: in the header `X-Vault-MFA`, or by `sys/mfa/validate`.

use std::collections::BTreeMap;
use std::sync::Arc;

use keyward_api::Hidden;
use keyward_api::error::Code as ErrorCode;
use keyward_api::mfa::{ENROLMENT_METADATA, NOT_ENROLLED};
use keyward_core::audit::record::{self, AuditContext};
use keyward_core::error::Message;
use keyward_core::error::Refusal;
use keyward_core::identity::subjects::records::Entity;
use keyward_core::identity::subjects::rows;
use keyward_core::identity::token::{self, LoginOrigin, Token, TokenKind};
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::credential;
use keyward_core::pipeline::endpoint::{AuditSpec, Effect, Endpoint, Guard, Handler};
use keyward_core::pipeline::login::{Admitted, Claim, Issued};
use keyward_core::request::Reply;
use keyward_core::tables::mounts::Mount;
use keyward_model::event::EventKind;
use keyward_model::{Id, Table};
use keyward_state::Draft;
use keyward_wire::fields::Field;
use keyward_wire::go_json;
use keyward_wire::response::ApiResponse;
use serde_json::{Map, Value, json};

use super::attempt::{self, Attempt};
use super::config::{Config, Enforcement, Method};
use super::factors::{Code, Factors};
use super::pending::{self, Pending};
use super::recovery::normalise;
use super::{own, required};

/// Seconds in which a login must get its code.
const CODE_WAIT_S: i64 = 300;
/// Seconds in which a person must enrol and confirm.
pub(super) const ENROLMENT_WAIT_S: i64 = 900;
/// The header of a login that has codes.
static HEADER: http::HeaderName = http::HeaderName::from_static("x-vault-mfa");
const FIELDS: &[Field] = &[Field::text("mfa_request_id"), Field::map("mfa_payload")];

const CODE_WARNING: &str = "this login needs a second factor: send a code to sys/mfa/validate";
const UNUSED_CODE_WARNING: &str = "the code was not checked, so this token has no second factor: you have no key of that \
                                   method; see `keyward mfa status`";
const ENROLMENT_WARNING: &str = "you are not logged in yet: this login needs a second factor, and this token can only set one \
                                 up; run `keyward mfa enrol` with it";

pub(super) const VALIDATE: Endpoint = Endpoint {
    name: "sys.mfa.validate",
    pattern: "mfa/validate",
    credential: Some(&credential::TOKEN),
    effect: Effect::Neutral,
    guard: Guard::Login,
    audit: AuditSpec::new(EventKind::AuthSuccess, "login", "system"),
    fields: FIELDS,
    handler: Handler::Async(|context, _| Box::pin(validate(context))),
    ..Endpoint::WRITE
};

/// Codes as the caller sent them, by the id or name of their method.
type CodesByMethod = BTreeMap<String, Vec<Hidden>>;

/// The end of a login's command.
enum Step {
    Issued { issued: Box<Issued>, is_code_unused: bool },
    Waits(ApiResponse),
}

/// Runs the second phase of a login, and asks for a second factor where one is required.
pub fn finish<'a>(context: &'a Context<'a>, mut claim: Claim<'a>) -> Reply<'a> {
    Box::pin(async move {
        let mount = context.mount()?;
        let given = from_header(context);
        let subjects = context.worker.app.barrier.generations().of(Table::Subjects);
        let step = attempt::write(context, |draft, attempt| {
            let config = Config::cached(context, draft)?;
            let mut login = claim.admit(context, draft, subjects)?;

            // Before any code is checked, only an identity provider can have proved a second factor.
            if login.caller.mfa_at.is_some() {
                note_external(draft, &config, login.entity)?;
            }

            let may_have_own_factor = !config.methods.is_empty() && mount.admits_people();
            let may_need_code = login.caller.mfa_at.is_none() && (may_have_own_factor || config.may_apply(mount));
            if (may_need_code || !given.is_empty())
                && let Some(response) = ask(context, draft, attempt, &config, &mut login, &given)?
            {
                return Ok(Step::Waits(response));
            }

            let is_code_unused = !given.is_empty() && login.caller.mfa_at.is_none();
            let issued = Box::new(login.issue(context, draft, mount)?);
            Ok(Step::Issued { issued, is_code_unused })
        });

        Ok(match step.await? {
            Step::Issued { issued, is_code_unused } => {
                let mut response = issued.response();
                if is_code_unused {
                    response.warn(UNUSED_CODE_WARNING.to_owned());
                }
                response
            }
            Step::Waits(response) => response,
        })
    })
}

/// Notes, at the first such login, that `entity` has a second factor at an identity provider.
fn note_external(draft: &mut Draft<'_>, config: &Config, entity: Id) -> Result<(), Refusal> {
    let mut factors = Factors::get(draft, config, entity)?;
    if factors.has_external {
        return Ok(());
    }
    factors.add_external();
    factors.put(draft, entity)
}

/// Checks the codes of a login, or returns the response that asks for them.
fn ask(
    context: &Context<'_>,
    draft: &mut Draft<'_>,
    attempt: &mut Attempt,
    config: &Config,
    login: &mut Admitted,
    given: &CodesByMethod,
) -> Result<Option<ApiResponse>, Refusal> {
    let mount = context.mount()?;
    let entity = entity_of(draft, login)?;
    let mut factors = Factors::get(draft, config, entity.id)?;
    let by_enrolment = required::by_enrolment(mount, &factors);

    let mut enforced = Vec::new();
    if login.caller.mfa_at.is_none() {
        enforced = config.enforced(draft, mount, &entity)?;
        if enforced.is_empty()
            && let Some((name, enforcement)) = &by_enrolment
        {
            enforced.push((name, enforcement));
        }
    }
    if enforced.is_empty() && given.is_empty() {
        return Ok(None);
    }

    login.audit(context);
    context.request.staleness.require_voters("a second factor")?;

    // Such a person has no app, and a first factor alone must not be able to enrol one.
    if !enforced.is_empty() && factors.has_only_external() {
        return Err(own::needs_external());
    }

    if given.is_empty() {
        context.update_audit(|audit| audit.kind = EventKind::MfaRequired);
        let response = match missing_method(&enforced, &factors) {
            Some(method) if mount.is_person_login(&login.path) => {
                wait_for_enrolment(context, draft, login, mount, method)
            }
            _ => wait_for_code(draft, login, config, &enforced, &factors),
        };
        return response.map(Some);
    }

    let codes = select(config, &enforced, &factors, given)?;
    if !codes.is_empty() {
        let is_recovery_code = attempt.check(draft, config, (&entity, &mut factors), &codes)?;
        audit_code(context, is_recovery_code);
        login.caller.mfa_at = Some(draft.wall_time());
    }

    Ok(None)
}

async fn validate(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let id = context.params.string("mfa_request_id")?.filter(|id| !id.is_empty());
    let id = id.ok_or(Refusal::malformed("missing request ID"))?;
    let payload = context.params.map("mfa_payload")?.ok_or(Refusal::malformed("missing mfa payload"))?;
    let given: CodesByMethod = serde_json::from_str(&payload)
        .map_err(|_| Refusal::malformed(r#"invalid mfa payload: expected {"METHOD": ["CODE"]}"#))?;

    let issued = attempt::write(context, |draft, attempt| {
        let pending = Pending::for_request(draft, &id);
        let login = pending
            .get(draft)?
            .ok_or(Refusal::LoginFailed(Message::constant(ErrorCode::LOGIN_EXPIRED, "invalid request ID")))?;
        audit_login(context, &login)?;

        // The user, the entity and the enforcements may all have changed while the login waited.
        let mount = pending::check_again(context, draft, &login)?;
        let entity = entity_of(draft, &login)?;
        let config = Config::cached(context, draft)?;
        let enforced = config.enforced(draft, &mount, &entity)?;

        // A waiting login never ends without a checked code, even if no enforcement is left.
        let mut factors = Factors::get(draft, &config, entity.id)?;
        let codes = select(&config, &enforced, &factors, &given)?;
        if codes.is_empty() {
            return Err(Refusal::Forbidden("the login enforcements have changed: log in again".into()));
        }

        let is_recovery_code = attempt.check(draft, &config, (&entity, &mut factors), &codes)?;
        audit_code(context, is_recovery_code);
        pending.complete(context, draft, login, &id, &mount)
    });
    Ok(issued.await?.response())
}

/// The first method of an enforcement that none of `factors` can meet.
pub(super) fn missing_method(enforced: &[(&String, &Enforcement)], factors: &Factors) -> Option<Id> {
    let mut lists = enforced.iter().map(|(_, enforcement)| &enforcement.methods);
    lists.find(|methods| !methods.iter().any(|method| factors.has(*method)))?.first().copied()
}

/// Names the auth method and the entity of a stored login in the audit record.
pub(super) fn audit_login(context: &Context<'_>, login: &Admitted) -> Result<(), Refusal> {
    let tables = context.worker.tables()?;
    let engine = tables.mounts.by_id(login.mount).and_then(|mount| mount.engine);
    let method = engine.map_or("system", |engine| engine.kind());
    context.update_audit(|audit| {
        audit.engine = Some(method);
        audit.login = Some(Box::new(record::Login { method, principal: None, counted_as: None }));
    });
    login.audit(context);
    Ok(())
}

fn audit_code(context: &Context<'_>, is_recovery_code: bool) {
    let login = context.audit().borrow().clone();
    let object = attempt::audit_object(is_recovery_code);
    context.add_audit_record(AuditContext { kind: EventKind::MfaVerified, object, ..login });
}

fn entity_of(draft: &mut Draft<'_>, login: &Admitted) -> Result<Entity, Refusal> {
    let entity = rows::resolve_entity(draft, login.entity)?.filter(|entity| !entity.disabled);
    entity.ok_or(Refusal::Forbidden("permission denied".into()))
}

fn from_header(context: &Context<'_>) -> CodesByMethod {
    let mut given = CodesByMethod::new();
    for value in context.request.headers.get_all(&HEADER) {
        let value = value.to_str().unwrap_or_default();
        let (method, code) = value.split_once(':').unwrap_or((value, ""));
        if !method.is_empty() {
            given.entry(method.to_owned()).or_default().push(Hidden::new(code));
        }
    }
    given
}

/// Selects one code for each enforcement; more would be further guesses. Without enforcements, a code for any factor is
/// taken, so that a person can choose to log in with one.
fn select(
    config: &Config,
    enforced: &[(&String, &Enforcement)],
    factors: &Factors,
    given: &CodesByMethod,
) -> Result<Vec<Code>, Refusal> {
    let mut usable: Vec<Code> = Vec::new();
    for method in factors.active.iter().filter_map(|factor| config.method(factor.method)) {
        usable.extend(code_for(method, given)?.map(|code| (Some(method.id), code)));
    }

    if enforced.is_empty() {
        usable.truncate(1);
        return Ok(usable);
    }

    let mut selected: Vec<Code> = Vec::new();
    for (name, enforcement) in enforced {
        let meets = |code: &&Code| code.0.is_some_and(|method| enforcement.methods.contains(&method));
        if selected.iter().any(|code| meets(&code)) {
            continue;
        }

        let Some(code) = usable.iter().find(meets) else {
            let held = enforcement.methods.iter().find(|method| factors.has(**method));
            let cause = match held {
                Some(method) => format!("there is no code for the method {method}"),
                None => format!("{NOT_ENROLLED} for it: log in without a code to enrol, or ask an operator for a key"),
            };
            return Err(Refusal::forbidden_as(
                ErrorCode::MFA_ENFORCEMENT_UNMET,
                format!("failed to satisfy enforcement {name}: {cause}"),
            ));
        };

        selected.push(code.clone());
    }

    Ok(selected)
}

fn code_for(method: &Method, given: &CodesByMethod) -> Result<Option<Hidden>, Refusal> {
    let by_name = if method.name.is_empty() { None } else { given.get(&method.name) };
    let values = given.get(&method.id.to_uuid()).or(by_name);

    let texts = values.into_iter().flatten().map(Hidden::expose);
    let mut codes = texts.map(|text| text.strip_prefix("passcode=").unwrap_or(text)).filter(|text| !text.is_empty());
    match (codes.next(), codes.next()) {
        (code, None) => Ok(code.map(normalise)),
        _ => Err(Refusal::malformed("found multiple passcodes for the same MFA method")),
    }
}

/// Stores a login. A token that could enrol ends with the login that is replaced.
fn store(draft: &mut Draft<'_>, pending: &Pending, login: &Admitted, seconds: i64) -> Result<(), Refusal> {
    let replaced = pending.put(draft, login, draft.now().plus_seconds(seconds))?;
    match replaced.as_ref().and_then(Pending::enrolment_token) {
        Some(key) => token::revoke_one(draft, key),
        None => Ok(()),
    }
}

fn wait_for_code(
    draft: &mut Draft<'_>,
    login: &mut Admitted,
    config: &Config,
    enforced: &[(&String, &Enforcement)],
    factors: &Factors,
) -> Result<ApiResponse, Refusal> {
    let id = Id::random(draft.entropy()).to_uuid();
    login.seal(&id, draft.entropy());
    store(draft, &Pending::for_request(draft, &id), login, CODE_WAIT_S)?;

    let mut constraints = Map::new();
    for (name, enforcement) in enforced {
        // Vault's CLI asks for a code only if one method is listed, so those without a key are left out.
        let has_any = enforcement.methods.iter().any(|method| factors.has(*method));
        let methods = enforcement.methods.iter().filter(|method| !has_any || factors.has(**method));
        let any: Vec<Value> = methods.filter_map(|method| config.method(*method)).map(describe).collect();
        constraints.insert((*name).clone(), json!({ "any": any }));
    }

    let auth = json!({
        "accessor": "",
        "client_token": "",
        "entity_id": "",
        "lease_duration": 0,
        "metadata": null,
        "mfa_requirement": { "mfa_constraints": constraints, "mfa_request_id": id },
        "num_uses": 0,
        "orphan": false,
        "policies": null,
        "renewable": false,
        "token_type": "default",
    });
    let mut response = ApiResponse::auth(go_json::to_vec(&auth), "");
    response.warn(CODE_WARNING.to_owned());
    Ok(response)
}

fn describe(method: &Method) -> Value {
    let mut described = json!({ "id": method.id.to_uuid(), "type": "totp", "uses_passcode": true });
    if !method.name.is_empty() {
        described["name"] = json!(method.name);
    }
    described
}

fn wait_for_enrolment(
    context: &Context<'_>,
    draft: &mut Draft<'_>,
    login: &mut Admitted,
    mount: &Mount,
    method: Id,
) -> Result<ApiResponse, Refusal> {
    let now = draft.now();
    let caller = &login.caller;
    let token = Token {
        display_name: caller.display_name.clone(),
        meta: Some(BTreeMap::from([(ENROLMENT_METADATA.to_owned(), method.to_uuid())])),
        issued: Some(now),
        creation_ttl_s: ENROLMENT_WAIT_S,
        ttl_s: ENROLMENT_WAIT_S,
        expires: Some(now.plus_seconds(ENROLMENT_WAIT_S)),
        bound_cidrs: caller.settings.networks(login.source),
        login: Some(LoginOrigin { mount: mount.id, alias: caller.alias.clone() }),
        // It gets no `entity`, and so none of the person's rights.
        enrols: Some(login.entity),
        // `default` lets it look itself up and revoke itself.
        ..Token::new(TokenKind::Service, &login.path, vec!["default".to_owned()], now, draft.entropy())
    };

    let text = token::generate_in(draft);
    let key = token::key_of(draft.keyring(), text.expose());
    token::put_new(draft, &key, &token, &mount.id.0)?;
    login.seal(text.expose(), draft.entropy());
    store(draft, &Pending::for_enrolment(&key), login, ENROLMENT_WAIT_S)?;

    let audit_id = context.worker.issued_audit_id(&token, &token.accessor)?;
    context.update_audit(|audit| audit.token = Some(Arc::new(audit_id)));
    let mut response = token.auth_response(text.expose(), ENROLMENT_WAIT_S, &[]);
    response.warn(ENROLMENT_WARNING.to_owned());
    Ok(response)
}
