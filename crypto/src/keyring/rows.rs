//! Row encryption under the active epoch, with all other columns as associated data.
//!
//! Body: suite (1), kind (1), epoch (4, big-endian), salt (32), ciphertext, tag (16).

use keyward_model::{Entropy, Row, SecretBytes, Table};

use super::Keyring;
use crate::CryptoError;
use crate::aad::{Aad, Kind};
use crate::aead::{OnceKey, SALT, SUITE, TAG, strip_header};

/// The body of a row under a key derived from its epoch's key.
const ROW: u8 = 0x01;

const LABEL: &str = "row";

/// A row's table and unencrypted columns.
struct Columns<'a> {
    table: Table,
    key: &'a [u8],
    rev: u64,
    group: &'a [u8],
    due: Option<i64>,
    head: Option<u64>,
}

impl Keyring {
    /// Encrypts a row's body. The result decrypts only with the same table and columns.
    #[expect(clippy::too_many_arguments, reason = "these are the columns of a row, each bound into the seal")]
    pub fn seal_row(
        &self,
        table: Table,
        key: &[u8],
        rev: u64,
        group: &[u8],
        due: Option<i64>,
        head: Option<u64>,
        plaintext: &[u8],
        entropy: &dyn Entropy,
    ) -> Vec<u8> {
        let (epoch, prf) = self.sealing_epoch();
        let aad = self.row_aad(epoch, &Columns { table, key, rev, group, due, head });
        let salt = self.hedge.hedge(entropy, LABEL, [aad.as_bytes(), plaintext]);
        let mut out = Vec::with_capacity(6 + SALT + plaintext.len() + TAG);
        out.extend_from_slice(&[SUITE, ROW]);
        out.extend_from_slice(&epoch.to_be_bytes());
        out.extend_from_slice(&salt);
        OnceKey::new(prf.derive(LABEL, &salt)).seal(aad.as_bytes(), plaintext, &mut out);
        out
    }

    /// Decrypts a row of `table`. Never panics on any input.
    ///
    /// # Errors
    /// [`CryptoError::Integrity`] if any column or the body was modified; otherwise [`CryptoError::Malformed`],
    /// [`CryptoError::UnknownSuite`], [`CryptoError::UnknownEpoch`] or [`CryptoError::DestroyedEpoch`].
    pub fn open_row(&self, table: Table, row: &Row) -> Result<SecretBytes, CryptoError> {
        let rest = strip_header(&row.body, ROW)?;
        let (epoch, rest) = rest.split_first_chunk().ok_or(CryptoError::Malformed)?;
        let (salt, sealed) = rest.split_first_chunk::<SALT>().ok_or(CryptoError::Malformed)?;
        let epoch = u32::from_be_bytes(*epoch);
        let prf = self.opening_epoch(epoch)?;
        let columns = Columns { table, key: &row.key, rev: row.rev, group: &row.group, due: row.due, head: row.head };
        OnceKey::new(prf.derive(LABEL, salt)).open(self.row_aad(epoch, &columns).as_bytes(), sealed)
    }

    fn row_aad(&self, epoch: u32, columns: &Columns<'_>) -> Aad {
        let mut aad = Aad::new(self.domain, Kind::Row);
        aad.field(&[columns.table as u8]);
        aad.field(columns.key);
        aad.number(columns.rev);
        aad.field(columns.group);
        aad.optional(columns.due.map(i64::cast_unsigned));
        aad.optional(columns.head);
        aad.number(epoch.into());
        aad
    }
}

/// Returns the epoch in a row body's header, or `None` if it is not a row body. The value is not authenticated.
pub fn row_epoch(body: &[u8]) -> Option<u32> {
    strip_header(body, ROW).ok()?.first_chunk().copied().map(u32::from_be_bytes)
}
