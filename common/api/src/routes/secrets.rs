//! The routes of secrets: their values, versions, aliases, attributes and readers.

use crate::Null;
use crate::bulk::{SearchPage, SearchRequest};
use crate::key_classes::{KeyClassRequest, KeyCorrections};
use crate::kv::{AliasMove, Aliases};
use crate::readers::SecretReaders;
use crate::reads::{ReadQuery, ReadRequest, SecretValue};
use crate::route::{Parameter, ParameterType, Route};
use crate::secret_changes::{
    AddVersionRequest, ClassificationRequest, CreateSecretRequest, DescriptionRequest, DisableRequest,
    OwnerByUriRequest, OwnerRequest, RemoveAliasQuery, SetAliasRequest,
};
use crate::secrets::{
    AddedVersion, AliasList, ChangedVersion, CreatedSecret, FolderQuery, MovedAlias, SecretAttributes,
    SecretDescription, SecretMetadata, SecretPage, VersionList,
};

const SECRET_ID: Parameter =
    Parameter::text("secretId", "The id of the secret.").of_type(ParameterType::Formatted("uuid"));
const VERSION: Parameter =
    Parameter::text("version", "The number of the version.").of_type(ParameterType::Number(1, Some(4_294_967_295)));
const ALIAS: Parameter = Parameter::text("alias", "`current`, `next`, or a name of your own.");
const ENVIRONMENT: Parameter =
    Parameter::text("environment", "The first segment of the path below the mount `secret`. It is not an id.");
const REST: Parameter = Parameter::text(
    "path",
    "The rest of the path. Its slashes must not be escaped: if your client escapes them, use `readSecret`.",
);
const MOUNT: Parameter = Parameter::text("mount", "The path of a KV version 2 mount of this server.");
const IN_MOUNT: Parameter = Parameter::text("path", "The path of the secret within its mount.");
const WITH_MOUNT: Parameter = Parameter::text("path", "The path of the secret, with its mount.");

const REVISION: Parameter = Parameter::text("If-Match", "The `revision` that the alias must have, in quotes.");
const BREAK_GLASS: Parameter = Parameter::text("Keyward-Break-Glass", "The id of an emergency access to read with.");
const READ_KEY: Parameter =
    Parameter::text("Idempotency-Key", "A retry with the same key within ten minutes spends no second use of a grant.");

routes! {
    tag = "secrets", "Values, versions, aliases and attributes of secrets.";
    responses = [
        SecretReaders,
        SecretValue,
        crate::sdk::CacheGuidance,
        crate::secrets::Attribution,
        crate::secrets::ListedSecret,
        crate::secrets::VersionMetadata,
    ];

    /// Lists the secrets and folders of a folder.
    pub const LIST_SECRETS: Route<FolderQuery, SecretPage> = Route::get("secrets").returns("A page");

    /// Creates a secret without versions.
    pub const CREATE_SECRET: Route<CreateSecretRequest, CreatedSecret> =
        Route::post("secrets").status(201).returns("The secret");

    /// Reads a value, or the credentials of a static database role.
    pub const READ_SECRET: Route<ReadRequest, SecretValue> = Route::post("secrets/read")
        .headers(&[
            Parameter::GRANT,
            Parameter::WORKFLOW_RUN,
            Parameter::WORKFLOW_NODE,
            BREAK_GLASS,
            Parameter::CONSISTENCY,
            Parameter::MAX_AGE,
        ])
        .returns("The value");

    /// Finds secrets by name and label.
    pub const SEARCH_SECRETS: Route<SearchRequest, SearchPage> =
        Route::ask("secrets/search").optional_body().returns("A page");

    /// Sets the team that owns a secret, which is named by its URI.
    pub const SET_OWNER_BY_URI: Route<OwnerByUriRequest, SecretAttributes> =
        Route::post("secrets/owner").returns("The attributes");

    /// Reads a value in the mount `secret`.
    pub const READ_SECRET_BY_PATH: Route<ReadQuery, SecretValue, 2> = Route::get("secrets/*/**")
        .wildcards(&[ENVIRONMENT, REST])
        .headers(&[
            Parameter::GRANT,
            Parameter::WORKFLOW_RUN,
            Parameter::WORKFLOW_NODE,
            READ_KEY,
            Parameter::CONSISTENCY,
            Parameter::MAX_AGE,
        ])
        .returns("The value");

    /// Shows the metadata of a secret.
    pub const GET_SECRET: Route<(), SecretMetadata, 1> =
        Route::get("secrets/*").wildcards(&[SECRET_ID]).returns("The metadata");

    /// Soft-deletes all versions.
    pub const DELETE_SECRET: Route<(), (), 1> = Route::delete("secrets/*").wildcards(&[SECRET_ID]).returns("Deleted");

    /// Restores a soft-deleted secret.
    pub const UNDELETE_SECRET: Route<(), (), 1> =
        Route::post("secrets/*/undelete").wildcards(&[SECRET_ID]).returns("Restored");

    /// Lists the versions, without values.
    pub const LIST_VERSIONS: Route<(), VersionList, 1> =
        Route::get("secrets/*/versions").wildcards(&[SECRET_ID]).returns("The versions");

    /// Adds a version.
    pub const ADD_VERSION: Route<AddVersionRequest, AddedVersion, 1> =
        Route::post("secrets/*/versions").wildcards(&[SECRET_ID]).status(201).returns("The version");

    /// Soft-deletes a version.
    pub const DELETE_VERSION: Route<(), (), 2> =
        Route::delete("secrets/*/versions/*").wildcards(&[SECRET_ID, VERSION]).returns("Deleted");

    /// Restores a soft-deleted version.
    pub const UNDELETE_VERSION: Route<(), (), 2> =
        Route::post("secrets/*/versions/*/undelete").wildcards(&[SECRET_ID, VERSION]).returns("Restored");

    /// Stops returning a version.
    pub const DISABLE_VERSION: Route<DisableRequest, ChangedVersion, 2> = Route::post("secrets/*/versions/*/disable")
        .wildcards(&[SECRET_ID, VERSION])
        .optional_body()
        .returns("The new status");

    /// Returns a disabled version again.
    pub const ENABLE_VERSION: Route<(), ChangedVersion, 2> =
        Route::post("secrets/*/versions/*/enable").wildcards(&[SECRET_ID, VERSION]).returns("The new status");

    /// Erases the value of a disabled or pending version permanently.
    pub const DESTROY_VERSION: Route<(), ChangedVersion, 2> =
        Route::post("secrets/*/versions/*/destroy").wildcards(&[SECRET_ID, VERSION]).returns("The new status");

    /// Lists the aliases.
    pub const LIST_ALIASES: Route<(), AliasList, 1> =
        Route::get("secrets/*/aliases").wildcards(&[SECRET_ID]).returns("The aliases");

    /// Points an alias to a version, with compare-and-swap.
    pub const SET_ALIAS: Route<SetAliasRequest, MovedAlias, 2> =
        Route::post("secrets/*/aliases/*").wildcards(&[SECRET_ID, ALIAS]).headers(&[REVISION]).returns("The alias");

    /// Removes an alias.
    pub const REMOVE_ALIAS: Route<RemoveAliasQuery, (), 2> =
        Route::delete("secrets/*/aliases/*").wildcards(&[SECRET_ID, ALIAS]).headers(&[REVISION]).returns("Removed");

    /// Sets the team that owns a secret.
    pub const SET_OWNER: Route<OwnerRequest, SecretAttributes, 1> =
        Route::put("secrets/*/owner").wildcards(&[SECRET_ID]).returns("The attributes");

    /// Sets the classification.
    pub const SET_CLASSIFICATION: Route<ClassificationRequest, SecretAttributes, 1> =
        Route::put("secrets/*/classification").wildcards(&[SECRET_ID]).returns("The attributes");

    /// Sets or removes the description.
    pub const SET_DESCRIPTION: Route<DescriptionRequest, SecretDescription, 1> =
        Route::put("secrets/*/description").wildcards(&[SECRET_ID]).returns("The description");

    /// Lists the aliases of a secret that is named by its path, and gives its id.
    pub const LIST_KV_ALIASES: Route<(), Aliases, 2> =
        Route::get("**/aliases/**").wildcards(&[MOUNT, IN_MOUNT]).returns("The aliases");

    /// Points an alias of a secret that is named by its path to a version, with compare-and-swap.
    pub const MOVE_KV_ALIAS: Route<AliasMove, (), 2> =
        Route::post("**/aliases/**").wildcards(&[MOUNT, IN_MOUNT]).with_null(Null::OnlyInOption).returns("Moved");

    /// Lists who has read each version of a secret, and which clients have it cached.
    ///
    /// It needs the right to read the secret's metadata.
    pub const LIST_READERS: Route<(), SecretReaders, 1> =
        Route::get("sys/readers/**").wildcards(&[WITH_MOUNT]).returns("The readers");

    /// Lists the names of keys whose class is corrected.
    pub const LIST_KEY_CLASSES: Route<(), KeyCorrections> = Route::get("sys/key-classes").returns("The corrections");

    /// Says whether keys of one name hold credentials or settings, in every secret.
    pub const SET_KEY_CLASS: Route<KeyClassRequest, ()> = Route::put("sys/key-classes").returns("Corrected");
}
