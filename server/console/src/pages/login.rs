//! Logging in and out, a person's own account, and unsealing.

mod account;
mod attempt;
mod credentials;
mod factors;
mod form;
mod invitation;
mod next;
mod oidc;
mod qr;
mod second_factor;
mod shared;
mod unseal;

use crate::routes::Route;

pub(super) const ROUTES: &[Route] = &[
    Route::get("login", |context| Box::pin(form::show(context))).public(),
    Route::post("login", |context| Box::pin(form::submit(context))).public(),
    // Vault's path, so that redirect URIs stay valid. A mount may have several segments.
    Route::get("vault/auth/{*callback}", |context| Box::pin(oidc::callback(context))).public(),
    Route::post("login-oidc", |context| Box::pin(oidc::finish(context))).public(),
    Route::get("login-factor", |context| Box::pin(second_factor::show(context))).public(),
    Route::post("login-code", |context| Box::pin(second_factor::validate(context))).public(),
    Route::post("login-enrol", |context| Box::pin(second_factor::enrol(context))).public(),
    Route::post("login-confirm", |context| Box::pin(second_factor::confirm(context))).public(),
    // Public, so that it also removes the cookie of a session that has ended or cannot be read.
    Route::post("logout", |context| Box::pin(account::log_out(context))).public(),
    Route::get("session", |context| Box::pin(account::session(context))),
    Route::post("session-renew", |context| Box::pin(account::renew(context))),
    Route::get("account", |context| Box::pin(account::show(context))),
    Route::get("step-up", |context| Box::pin(factors::step_up_form(context))),
    Route::post("step-up", |context| Box::pin(factors::step_up(context))),
    Route::post("factor-enrol", |context| Box::pin(factors::enrol(context))),
    Route::post("factor-confirm", |context| Box::pin(factors::confirm(context))),
    Route::post("factor-remove", |context| Box::pin(factors::remove(context))),
    Route::post("recovery-codes", |context| Box::pin(factors::replace_recovery_codes(context))),
    Route::get("invitation", |_| Box::pin(async { invitation::show() })).public(),
    Route::post("invitation-check", |context| Box::pin(invitation::check(context))).public(),
    Route::post("invitation", |context| Box::pin(invitation::accept(context))).public(),
    Route::get("welcome", |context| Box::pin(invitation::welcome(context))),
    Route::get("shared", |_| Box::pin(async { shared::show() })).public(),
    Route::post("shared", |context| Box::pin(shared::open(context))).public(),
    Route::get("unseal", |context| Box::pin(unseal::show(context))).public(),
    Route::post("unseal", |context| Box::pin(unseal::submit(context))).public(),
    Route::post("unseal-reset", |context| Box::pin(unseal::reset(context))).public(),
];
