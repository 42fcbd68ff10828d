//! The API by URI. Its operations have no tag, since generated clients take the names of their classes from tags.

use crate::audit::{Records, RecordsQuery};
use crate::bulk::{BulkResponse, SearchPage};
use crate::by_uri::{
    Bulk, Copied, CopyRequest, DeleteQuery, Keys, Metadata, Owner, Rotate, Rotated, SearchQuery, UriQuery, ValueByUri,
    ValueQuery, VersionHistory, Versions, WatchQuery, Write, Written,
};
use crate::route::{Opaque, Parameter, Route};
use crate::secrets::SecretAttributes;

const READ_HEADERS: &[Parameter] =
    &[Parameter::GRANT, Parameter::WORKFLOW_RUN, Parameter::WORKFLOW_NODE, Parameter::CONSISTENCY, Parameter::MAX_AGE];

routes! {
    tag = "", "";
    responses = [Copied, ValueByUri];

    /// Reads a value.
    pub const VALUE: Route<ValueQuery, ValueByUri> =
        Route::get("/api/secrets/value").headers(READ_HEADERS).returns("The value");

    /// Reads a value from a YAML file, for development. Use `/value` for other secrets.
    pub const YAML: Route<ValueQuery, ValueByUri> = Route::get("/api/secrets").returns("The value");

    /// Writes a new version of a secret.
    pub const WRITE: Route<Write, Written> = Route::post("/api/secrets").returns("The version that was written");

    /// Soft-deletes the current version, or destroys the secret.
    pub const DELETE: Route<DeleteQuery, ()> = Route::delete("/api/secrets").returns("Deleted, if it existed");

    /// Restores deleted versions.
    pub const UNDELETE: Route<Versions, ()> = Route::post("/api/secrets/undelete").returns("Restored");

    /// Permanently destroys versions.
    pub const DESTROY_VERSIONS: Route<Versions, ()> = Route::post("/api/secrets/destroy-versions").returns("Destroyed");

    /// Streams changes as server-sent events. `Last-Event-ID` resumes after an event.
    pub const EVENTS: Route<WatchQuery, Opaque> = Route::get("/api/secrets/events")
        .headers(&[Parameter::LAST_EVENT_ID])
        .returns_media("text/event-stream")
        .returns("An event stream");

    /// Reads a secret's metadata.
    pub const METADATA: Route<UriQuery, Metadata> = Route::get("/api/secrets/metadata").returns("The metadata");

    /// Reads a secret's metadata, including its versions.
    pub const DETAIL: Route<UriQuery, Metadata> = Route::get("/api/secrets/metadata/detail").returns("The metadata");

    /// Lists the versions of a secret, the oldest first.
    pub const VERSIONS: Route<UriQuery, VersionHistory> = Route::get("/api/secrets/versions").returns("The versions");

    /// Lists the keys of the current version, without their values.
    pub const KEYS: Route<UriQuery, Keys> = Route::get("/api/secrets/keys").returns("The keys");

    /// Sets the team that owns a secret.
    pub const OWN: Route<Owner, SecretAttributes> =
        Route::post("/api/secrets/metadata/owner").returns("The secret's attributes");

    /// Finds secrets by their name and labels.
    pub const SEARCH: Route<SearchQuery, SearchPage> = Route::get("/api/secrets/search").returns("A page of secrets");

    /// Runs several operations. All are authorized before the first one runs.
    pub const BULK: Route<Bulk, BulkResponse> = Route::post("/api/secrets/bulk").returns("The result of each operation");

    /// Copies a secret's value without returning it to the caller.
    pub const COPY: Route<CopyRequest, Copied> = Route::post("/api/secrets/copy").returns("Copied");

    /// Copies a secret with all its versions, and deletes the source.
    pub const MOVE: Route<CopyRequest, Copied> = Route::post("/api/secrets/move").returns("Moved");

    /// Replaces a value by a rotation that is promoted at once.
    pub const ROTATE: Route<Rotate, Rotated> = Route::post("/api/secrets/rotate")
        .returns("The new version is current")
        .other_statuses(&[(202, "An external store has not confirmed it yet; the server keeps trying")]);

    /// Shows the newest audit records. Only a development server has this route.
    pub const AUDIT: Route<RecordsQuery, Records> = Route::get("/api/secrets/audit").returns("The records");
}
