//! The pieces of a continuous backup, and their names.

use std::sync::LazyLock;

use keyward_backup::changes::files::PieceName;
use keyward_backup::changes::piece::Piece;
use keyward_crypto::Keyring;
use keyward_model::{Change, Command, Id, SeededEntropy, StateSum, Timestamp};
use sha2::{Digest as _, Sha256};

static KEYS: LazyLock<Keyring> = LazyLock::new(|| Keyring::generate(Id::ZERO, Timestamp(0), &SeededEntropy::new(1)));

/// Fuzzes the input as a name, as a whole piece, and as the content of a piece with a valid checksum.
pub fn changes(bytes: &[u8]) {
    if let Some(name) = PieceName::parse(&String::from_utf8_lossy(bytes)) {
        assert_eq!(name.to_string().as_bytes(), bytes);
    }
    drop(Piece::parse(bytes));
    if let Ok((piece, signature)) = Piece::parse(&[bytes, &Sha256::digest(bytes)[..], &[0; 32][..]].concat()) {
        assert!(!signature.is_valid(&KEYS));
        let (again, signature) = Piece::parse(&piece.sign(&KEYS).unwrap()).unwrap();
        assert!(again == piece && signature.is_valid(&KEYS));
    }
}

pub(crate) fn corpus() -> Vec<Vec<u8>> {
    let name = PieceName { cluster: Id([7; 16]), history: 0, last: 2, first: 1, begins_s: 3, stored_s: 4, mark: 5 };
    let command = Command {
        request: Id::ZERO,
        at: Timestamp(3),
        before: StateSum::default(),
        signature: [5; 32],
        changes: vec![Change::EraseVersion { id: 1 }],
        intent: Vec::new(),
    };
    let file = Piece { format: 1, name, sum: None, entries: vec![(2, vec![command])] }.sign(&KEYS).unwrap();
    vec![name.to_string().into_bytes(), file[..file.len() - 64].to_vec(), file]
}
