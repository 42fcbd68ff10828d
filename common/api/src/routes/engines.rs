//! The routes of engines and of the stores behind mounts.

use crate::Null;
use crate::backup::PasswordCheck;
use crate::engines::{Engines, RevokedSshCertificate, Services, SshRevocation};
use crate::import::{Batch, BatchResult, BeginRequest, Names, NamesRequest, SourceStatus};
use crate::migration::{MigrationRequest, MigrationResult, MigrationStatus};
use crate::mounts::{StoreChange, StoreInfo};
use crate::route::{Opaque, Parameter, ParameterType, Route};

const MOUNT: Parameter = Parameter::text("mount", "The path of a mount, without a slash at its end.");
const SOURCE: Parameter =
    Parameter::text("source", "The id of the cluster of Vault or OpenBao.").of_type(ParameterType::Formatted("uuid"));

routes! {
    tag = "engines", "The engines, the stores behind mounts, and moves from Vault or OpenBao.";
    responses = [Engines, StoreInfo, crate::mounts::StoreAuth, crate::mounts::StoreState];

    /// Describes the engines and auth methods, and the places that rules do not reach.
    pub const GET_ENGINES: Route<(), Engines> = Route::get("sys/engines");

    /// Probes the outside services of all mounts and issuers from this node.
    pub const PROBE_SERVICES: Route<(), Services> = Route::get("sys/services");

    /// Finds the passwords of databases whose last change was lost in a restore.
    pub const CHECK_DATABASE_PASSWORDS: Route<(), PasswordCheck> = Route::get("sys/database-passwords");

    /// Returns the revoked certificates of an SSH engine in OpenSSH's format. It needs no token.
    pub const GET_SSH_REVOCATIONS: Route<(), Opaque, 1> =
        Route::get("sys/ssh/krl/**").wildcards(&[MOUNT]).returns_media("application/octet-stream");

    /// Revokes an SSH certificate.
    pub const REVOKE_SSH_CERTIFICATE: Route<SshRevocation, RevokedSshCertificate, 1> =
        Route::post("sys/ssh/revoke/**").wildcards(&[MOUNT]);

    /// Shows the location and the state of the store behind a mount, without credentials.
    pub const GET_STORE: Route<(), StoreInfo, 1> = Route::get("sys/mounts/**/store").wildcards(&[MOUNT]);

    /// Tries new settings against the store behind a mount, and saves them.
    pub const CHANGE_STORE: Route<StoreChange, (), 1> =
        Route::post("sys/mounts/**/store").wildcards(&[MOUNT]).strict(Null::OnlyInOption);

    /// Shows how far the migration of a mount from its store has come.
    pub const GET_MIGRATION: Route<(), MigrationStatus, 1> = Route::get("sys/mounts/**/migration").wildcards(&[MOUNT]);

    /// Starts a step of a migration, which the leader continues in the background.
    pub const START_MIGRATION_STEP: Route<MigrationRequest, MigrationResult, 1> =
        Route::post("sys/mounts/**/migration").wildcards(&[MOUNT]).returns("The plan for `plan`, or else the status");

    /// Shows what was imported from the snapshots of a source.
    pub const GET_IMPORT: Route<(), SourceStatus, 1> = Route::get("sys/import/*").wildcards(&[SOURCE]);

    /// Begins the import of a snapshot.
    pub const BEGIN_IMPORT: Route<BeginRequest, (), 1> =
        Route::post("sys/import/*").wildcards(&[SOURCE]).strict(Null::OnlyInOption);

    /// Lists the items that were imported from a source.
    pub const LIST_IMPORTED_NAMES: Route<NamesRequest, Names, 1> =
        Route::ask("sys/import/*/names").wildcards(&[SOURCE]).strict(Null::OnlyInOption);

    /// Imports items of a snapshot.
    pub const IMPORT_ITEMS: Route<Batch, BatchResult, 1> =
        Route::post("sys/import/*/items").wildcards(&[SOURCE]).strict(Null::OnlyInOption);
}
