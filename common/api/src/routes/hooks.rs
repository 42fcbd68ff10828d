//! The routes of the hooks that rotations call.

use crate::envelope::{KeyList, ListQuery};
use crate::hooks::{Hook, HookRequest, SigningKeyRequest, WebhookTest};
use crate::route::{Parameter, Route};

const NAME: Parameter = Parameter::text("name", "The name of the hook.");

routes! {
    tag = "hooks", "The receivers that apply a rotation to another system.";
    responses = [WebhookTest];

    /// Lists the names of the hooks.
    pub const LIST_HOOKS: Route<ListQuery, KeyList> = Route::list("sys/hooks/").returns("The names");

    /// Shows a hook.
    pub const GET_HOOK: Route<(), Hook, 1> =
        Route::get("sys/hooks/*").wildcards(&[NAME]).returns("The hook");

    /// Creates a hook, or changes the given settings of one.
    pub const SET_HOOK: Route<HookRequest, Hook, 1> = Route::post("sys/hooks/*")
        .wildcards(&[NAME])
        .returns("The hook, with its signing key if it is new");

    /// Deletes a hook.
    pub const DELETE_HOOK: Route<(), (), 1> =
        Route::delete("sys/hooks/*").wildcards(&[NAME]).returns("Deleted, or it did not exist");

    /// Replaces the signing key of a hook.
    pub const ROTATE_HOOK_KEY: Route<SigningKeyRequest, Hook, 1> =
        Route::post("sys/hooks/*/rotate-key")
            .wildcards(&[NAME])
            .optional_body()
            .returns("The hook with its new key");

    /// Sends a signed test event to a hook.
    pub const TEST_HOOK: Route<(), WebhookTest, 1> = Route::post("sys/hooks/*/test")
        .wildcards(&[NAME])
        .returns("The result, also if the receiver failed");
}
