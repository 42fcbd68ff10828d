//! The routes of backups and restores. A backup itself comes from Vault's `sys/storage/raft/snapshot`.

use crate::backup::{BackupStatus, BackupStatusQuery, KEY_HEADER, MEDIA_TYPE, RehearsalReport};
use crate::destructions::{Erasure, ErasureQuery, LENGTH_HEADER};
use crate::restore::{
    BackupManifest, RestoreCheck, RestoreQuery, RestoreSecretsQuery, Restored, RestoredSecrets, ResumeRequest, Resumed,
};
use crate::route::{Opaque, Parameter, ParameterType, Route, WithQuery};

const SECRET: Parameter = Parameter::text("secret", "The secret, with its mount and without `data/`.");

const UPLOAD_HEADERS: &[Parameter] = &[
    Parameter::text(KEY_HEADER, "The key of a key file, the passphrase, or shares with commas; each in hex or base64.")
        .of_type(ParameterType::Formatted("password")),
    Parameter::text(LENGTH_HEADER, "The number of bytes of the lists of destructions that precede the backup.")
        .of_type(ParameterType::Number(0, None)),
];

routes! {
    tag = "backups", "Backups, restores, and the destroyed versions that backups may still hold.";
    responses = [RestoreCheck, Restored, crate::restore::RestoredSecret];

    /// Shows the schedule, the last backup, and whether a restore would work.
    pub const GET_BACKUP_STATUS: Route<BackupStatusQuery, BackupStatus> =
        Route::get("sys/backups/status").returns("The status");

    /// Records the result of a rehearsal.
    pub const REPORT_REHEARSAL: Route<RehearsalReport, ()> = Route::post("sys/backups/rehearsal").returns("Recorded");

    /// Downloads the signed list of destroyed versions.
    pub const DOWNLOAD_DESTRUCTIONS: Route<(), Opaque> =
        Route::get("sys/backups/destructions").returns_media("application/octet-stream").returns("The list");

    /// Shows the places that may still hold the destroyed versions of a secret.
    ///
    /// The caller also needs the right to read the secret's metadata.
    pub const GET_ERASURE: Route<ErasureQuery, Erasure, 1> =
        Route::get("sys/erasure/**").wildcards(&[SECRET]).returns("The report");

    /// Asks a node that is not initialised whether its own keys open a backup.
    ///
    /// It needs no token.
    pub const CHECK_RESTORE: Route<BackupManifest, RestoreCheck> =
        Route::ask("sys/restore/check").without_envelope().returns("The node would accept the backup");

    /// Restores a backup into a node that is not initialised.
    ///
    /// It needs no token. The new cluster is paused until it is resumed.
    pub const RESTORE_CLUSTER: Route<WithQuery<RestoreQuery, Opaque>, Restored> = Route::post("sys/restore")
        .headers(UPLOAD_HEADERS)
        .takes_media(MEDIA_TYPE)
        .without_envelope()
        .returns("The result");

    /// Restores a secret or a folder from a backup, as new versions.
    ///
    /// The caller also needs the rights to read and to write each secret.
    pub const RESTORE_SECRETS: Route<WithQuery<RestoreSecretsQuery, Opaque>, RestoredSecrets> =
        Route::post("sys/restore/secrets").headers(UPLOAD_HEADERS).takes_media(MEDIA_TYPE).returns("The results");

    /// Ends the pause of a cluster that was restored or moved.
    pub const RESUME_CLUSTER: Route<ResumeRequest, Resumed> =
        Route::post("sys/resume").optional_body().returns("The cluster is not paused");
}
