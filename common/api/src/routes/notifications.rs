//! The routes of notification channels.

use crate::envelope::{KeyList, ListQuery};
use crate::hooks::{SigningKeyRequest, WebhookTest};
use crate::notifications::{ChannelRequest, ChannelStatus, Status};
use crate::route::{Parameter, Route};

const NAME: Parameter = Parameter::text("name", "The name of the channel.");

routes! {
    tag = "notifications", "The channels that hear of emergencies and approvals.";

    /// Shows all channels, with their queues and failures.
    pub const GET_NOTIFICATION_STATUS: Route<(), Status> =
        Route::get("sys/notifications/status").returns("The channels");

    /// Lists the names of the channels.
    pub const LIST_CHANNELS: Route<ListQuery, KeyList> = Route::list("sys/notifications/channels/").returns("The names");

    /// Shows a channel.
    pub const GET_CHANNEL: Route<(), ChannelStatus, 1> =
        Route::get("sys/notifications/channels/*").wildcards(&[NAME]).returns("The channel");

    /// Creates a channel, or changes the given settings of one.
    pub const SET_CHANNEL: Route<ChannelRequest, ChannelStatus, 1> = Route::post("sys/notifications/channels/*")
        .wildcards(&[NAME])
        .returns("The channel, with its signing key if it is new");

    /// Deletes a channel.
    pub const DELETE_CHANNEL: Route<(), (), 1> =
        Route::delete("sys/notifications/channels/*").wildcards(&[NAME]).returns("Deleted, or it did not exist");

    /// Replaces the signing key of a channel.
    pub const ROTATE_CHANNEL_KEY: Route<SigningKeyRequest, ChannelStatus, 1> =
        Route::post("sys/notifications/channels/*/rotate-key")
            .wildcards(&[NAME])
            .optional_body()
            .returns("The channel with its new key");

    /// Sends a signed test event to a channel.
    pub const TEST_CHANNEL: Route<(), WebhookTest, 1> = Route::post("sys/notifications/channels/*/test")
        .wildcards(&[NAME])
        .returns("The result, also if the receiver failed");
}
