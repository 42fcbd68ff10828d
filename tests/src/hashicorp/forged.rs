//! Builds snapshots that the installed Vault cannot produce: those of OpenBao, Vault Enterprise and early releases, and
//! corrupt ones.

use std::collections::BTreeMap;
use std::path::Path;

use aes_gcm::aead::AeadInOut as _;
use aes_gcm::{Aes256Gcm, KeyInit as _, Nonce};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use keyward_model::Secret;
use keyward_snapshot::{Error, Sealed, Snapshot};
use serde_json::{Value, json};

use crate::archive;

/// The unseal key, the root key, and the key of the one term.
const KEY: [u8; 32] = [7; 32];

/// Stored values by path. As in OpenBao, each mount is its own entry; as in early Vault, the single unseal key is the
/// root key.
#[derive(Clone)]
pub struct Forged(pub BTreeMap<String, Vec<u8>>);

impl Forged {
    /// Creates a snapshot with mounts of these types. The type is also the mount's path and UUID; `kv2` stores its data
    /// under `logical/kv2/in/`.
    pub fn new(engines: &[&str], methods: &[&str]) -> Self {
        let config = json!({ "type": "shamir", "secret_shares": 1, "secret_threshold": 1 });
        let mut forged = Self([("core/seal-config".to_owned(), config.to_string().into_bytes())].into());
        forged.json("core/keyring", &json!({ "Keys": [{ "Term": 1, "Value": Self::key() }] }));
        for (table, builtin, kinds) in [("mounts", "system", engines), ("auth", "token", methods)] {
            for name in kinds.iter().chain([&builtin]) {
                let (kind, options) =
                    if *name == "kv2" { ("kv", json!({ "version": "2" })) } else { (*name, Value::Null) };
                let mount = json!({ "path": format!("{name}/"), "type": kind, "uuid": name, "backend_aware_uuid": "in", "options": options });
                forged.json(&format!("core/{table}/{name}"), &mount);
            }
        }
        forged
    }

    /// The unseal key.
    pub fn key() -> String {
        STANDARD.encode(KEY)
    }

    /// Stores a value, encrypted.
    pub fn put(&mut self, path: &str, plaintext: &[u8]) {
        let (mut text, nonce) = (plaintext.to_vec(), [0; 12]);
        let cipher = Aes256Gcm::new(&KEY.into());
        let tag =
            cipher.encrypt_inout_detached(&Nonce::from(nonce), path.as_bytes(), text.as_mut_slice().into()).unwrap();
        self.0.insert(path.to_owned(), [&[0, 0, 0, 1, 2], &nonce[..], &text, &tag[..]].concat());
    }

    /// Puts the root key under an automatic seal, whose key `id` has encrypted `data_key` to `wrapped`.
    pub fn seal_with(&mut self, kind: &str, id: &str, data_key: &[u8; 32], wrapped: &[u8]) {
        let (mut text, nonce) = (json!([Self::key()]).to_string().into_bytes(), [0; 12]);
        let cipher = Aes256Gcm::new(&(*data_key).into());
        let tag = cipher.encrypt_inout_detached(&Nonce::from(nonce), b"", text.as_mut_slice().into()).unwrap();
        text.extend_from_slice(&tag);
        let info = [field(3, id.as_bytes()), field(5, wrapped)].concat();
        self.0.insert(
            "core/hsm/barrier-unseal-keys".into(),
            [field(1, &text), field(2, &nonce), field(5, &info)].concat(),
        );
        self.0.insert("core/seal-config".into(), json!({ "type": kind }).to_string().into_bytes());
    }

    /// Stores a JSON value, encrypted.
    pub fn json(&mut self, path: &str, value: &Value) {
        self.put(path, value.to_string().as_bytes());
    }

    /// Returns the contents of `state.bin`.
    pub fn state(&self) -> Vec<u8> {
        // An entry is a field without its first byte.
        self.0
            .iter()
            .flat_map(|(path, value)| field(1, &[field(1, path.as_bytes()), field(2, value)].concat()).split_off(1))
            .collect()
    }

    /// The snapshot file.
    pub fn file(&self) -> Vec<u8> {
        file_of(self.state())
    }

    /// Reads and unseals the snapshot.
    ///
    /// # Errors
    /// Any error of the snapshot reader.
    pub fn open(&self) -> Result<Snapshot, Error> {
        Sealed::read(&self.file()[..], Path::new("forged"))?.unseal(&[Secret::new(Self::key())])
    }
}

/// Wraps any `state.bin` in a snapshot file with valid checksums.
pub fn file_of(state: Vec<u8>) -> Vec<u8> {
    let members = [("meta.json", br#"{"Index":1}"#.to_vec()), ("state.bin", state), ("SHA256SUMS", Vec::new())];
    archive::pack(&members.map(|(name, content)| (name.to_owned(), content)))
}

/// Encodes a length-delimited protobuf field. `number` must be below 16.
pub fn field(number: u8, content: &[u8]) -> Vec<u8> {
    let (mut bytes, mut length) = (vec![number << 3 | 2], content.len());
    while length >= 0x80 {
        bytes.push(length as u8 | 0x80);
        length >>= 7;
    }
    bytes.push(length as u8);
    bytes.extend(content);
    bytes
}
