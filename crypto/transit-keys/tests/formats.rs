//! Values that HashiCorp Vault 2.0.1 produced (`vault.json`, written by `record.py`), and input that must be refused.

#![expect(clippy::unwrap_used, reason = "helpers of tests")]

use std::collections::BTreeSet;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use keyward_model::{SeededEntropy, Timestamp};
use keyward_transit_keys::{
    Backup, ExportFormat, ExportType, HashAlgorithm, KeyType, KeyVersion, Marshaling, Parameters, RsaPadding,
    SaltLength, SignOptions, Versioned, WrappingHash, decode_base64,
};
use p256::ecdsa::signature::hazmat::PrehashVerifier;
use rsa::pkcs8::{DecodePrivateKey, DecodePublicKey, EncodePrivateKey};
use rsa::traits::PrivateKeyParts;
use serde_json::Value;
use sha2::Digest;
use sha2::digest::FixedOutputReset;

const INPUT: &[u8] = b"thirty-two bytes, like a digest.";
const CONTEXT: &[u8] = b"context";
static ENTROPY: SeededEntropy = SeededEntropy::new(1);

fn recorded() -> Vec<Value> {
    serde_json::from_str(include_str!("vault.json")).unwrap()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap()
}

/// The JSON of the first recorded backup of a type.
fn backup_json(key_type: &str) -> String {
    let key = recorded().into_iter().find(|key| key["type"] == key_type).unwrap();
    String::from_utf8(STANDARD.decode(text(&key["backup"])).unwrap()).unwrap()
}

/// The latest version, after a passage through its stored form.
fn latest(backup: &str) -> (u32, KeyVersion) {
    let (number, version) = Backup::parse(backup).unwrap().versions.pop_last().unwrap();
    (number, postcard::from_bytes(&postcard::to_vec(&version).unwrap()).unwrap())
}

fn options(case: &Value) -> SignOptions {
    let given = |name: &str, default| case[name].as_str().unwrap_or(default);
    SignOptions {
        hash: SignOptions::parse_hash(given("hash_algorithm", "sha2-256")).unwrap(),
        prehashed: case["prehashed"] == true,
        padding: RsaPadding::parse(given("signature_algorithm", "")).unwrap(),
        salt_length: SaltLength::parse(given("salt_length", "auto")).unwrap(),
        marshaling: Marshaling::parse(given("marshaling_algorithm", "asn1")).unwrap(),
    }
}

#[test]
fn recorded_values_open_and_deterministic_ones_are_equal() {
    for key in recorded() {
        let (number, version) = latest(text(&key["backup"]));
        let name = text(&key["type"]);
        assert_eq!(version.parameters().key_type.name(), name);
        for (algorithm, hmac) in key["hmacs"].as_object().unwrap() {
            let (algorithm, parsed) = (HashAlgorithm::parse(algorithm).unwrap(), Versioned::hmac(text(hmac)).unwrap());
            assert_eq!(version.hmac(number, algorithm, INPUT).unwrap(), *hmac);
            assert_eq!([INPUT, b""].map(|input| version.verify_hmac(parsed, algorithm, input).unwrap()), [true, false]);
        }
        if let Some(theirs) = key["ciphertext"].as_str() {
            let header: &[u8] = if name.starts_with("rsa") { b"" } else { b"header" };
            let ours = version.encrypt(number, INPUT, CONTEXT, header, &ENTROPY).unwrap();
            assert_eq!(ours == theirs, key["convergent_encryption"] == true, "{name}");
            for ciphertext in [theirs, &ours].map(|text| Versioned::ciphertext(text).unwrap()) {
                assert_eq!(version.decrypt(ciphertext, CONTEXT, header).unwrap().expose(), INPUT, "{name}");
                assert!(version.decrypt(ciphertext, CONTEXT, b"other").is_err());
                assert_eq!(version.decrypt(ciphertext, b"other", header).is_err(), key["derived"] == true);
            }
        }
        for case in key["signatures"].as_array().into_iter().flatten() {
            let (options, theirs) = (options(case), text(&case["signature"]));
            let ours = version.sign(number, INPUT, CONTEXT, &options).unwrap();
            assert_eq!(ours.text == theirs, name == "ed25519" || options.padding == RsaPadding::Pkcs1v15, "{case}");
            assert_eq!(ours.public_key.as_deref(), case["public_key"].as_str());
            for signature in [theirs, &ours.text].map(|text| Versioned::signature(text).unwrap()) {
                let valid = [INPUT, &[7; 32]].map(|input| version.verify(signature, input, CONTEXT, &options).unwrap());
                assert_eq!(valid, [true, false], "{name} {case}");
            }
        }
        assert_eq!(version.public_key(CONTEXT).unwrap(), key["public_key"].as_str().unwrap_or_default());
        for (part, expected) in key["exports"].as_object().unwrap() {
            let exported = version.export(ExportType::parse(part).unwrap(), ExportFormat::Default).unwrap();
            assert_eq!(exported.expose(), text(expected), "{name} {part}");
        }
    }
}

/// The latest version of the first recorded key of a type, and its public key as DER.
fn recorded_key(key_type: &str) -> (KeyVersion, Vec<u8>) {
    let (_, version) = latest(&STANDARD.encode(backup_json(key_type)));
    let public = STANDARD.decode(version.export(ExportType::PublicKey, ExportFormat::Der).unwrap().expose()).unwrap();
    (version, public)
}

fn sign(version: &KeyVersion, input: &[u8], options: &SignOptions) -> Vec<u8> {
    let text = version.sign(1, input, b"", options).unwrap().text;
    STANDARD.decode(text.strip_prefix("vault:v1:").unwrap()).unwrap()
}

fn verify(version: &KeyVersion, input: &[u8], signature: &[u8], options: &SignOptions) -> bool {
    let text = format!("vault:v1:{}", STANDARD.encode(signature));
    version.verify(Versioned::signature(&text).unwrap(), input, b"", options).unwrap()
}

#[test]
fn pss_signatures_have_the_requested_salt_length() {
    fn check<D: Digest + FixedOutputReset>(hash: HashAlgorithm) {
        let (version, public) = recorded_key("rsa-2048");
        let reference = rsa::PublicKey::from_public_key_der(&public).unwrap();
        let digest = D::digest(INPUT);
        let longest = 256 - 2 - digest.len();
        let with = |salt_length| SignOptions { hash: Some(hash), salt_length, ..SignOptions::default() };

        for (requested, bytes) in [
            (SaltLength::Auto, longest),
            (SaltLength::Hash, digest.len()),
            (SaltLength::Bytes(1), 1),
            (SaltLength::Bytes(longest), longest),
        ] {
            let signature = sign(&version, INPUT, &with(requested));
            reference.verify(rsa::Pss::<D>::new_with_salt(bytes), &digest, &signature).unwrap();
            for (expected, is_valid) in [
                (SaltLength::Auto, true),
                (SaltLength::Hash, bytes == digest.len()),
                (SaltLength::Bytes(bytes), true),
                (SaltLength::Bytes(2), false),
            ] {
                assert_eq!(verify(&version, INPUT, &signature, &with(expected)), is_valid, "{hash:?} {requested:?}");
                assert!(!verify(&version, b"other", &signature, &with(expected)));
            }
        }
        assert!(version.sign(1, INPUT, b"", &with(SaltLength::Bytes(longest + 1))).is_err());
    }

    check::<sha1::Sha1>(HashAlgorithm::Sha1);
    check::<sha2::Sha224>(HashAlgorithm::Sha224);
    check::<sha2::Sha256>(HashAlgorithm::Sha256);
    check::<sha2::Sha384>(HashAlgorithm::Sha384);
    check::<sha2::Sha512>(HashAlgorithm::Sha512);
    check::<sha3::Sha3_224>(HashAlgorithm::Sha3_224);
    check::<sha3::Sha3_256>(HashAlgorithm::Sha3_256);
    check::<sha3::Sha3_384>(HashAlgorithm::Sha3_384);
    check::<sha3::Sha3_512>(HashAlgorithm::Sha3_512);
}

#[test]
fn rsa_keys_with_unusual_exponents_sign_and_decrypt() {
    for exponent in [3, (1 << 32) + 15] {
        let reference = rsa_key_with(exponent);
        let parameters = Parameters::new(KeyType::Rsa2048, false, false, 0).unwrap();
        let der = reference.to_pkcs8_der().unwrap().as_bytes().to_vec();
        let version = KeyVersion::import(parameters, &der.into(), Timestamp(0), &ENTROPY).unwrap();

        let options = SignOptions { padding: RsaPadding::Pkcs1v15, ..SignOptions::default() };
        let expected = reference.sign(rsa::Pkcs1v15Sign::new::<sha2::Sha256>(), &sha2::Sha256::digest(INPUT)).unwrap();
        assert_eq!(sign(&version, INPUT, &options), expected);
        assert!(verify(&version, INPUT, &expected, &options));

        let ciphertext = version.encrypt(1, INPUT, b"", b"", &ENTROPY).unwrap();
        assert_eq!(version.decrypt(Versioned::ciphertext(&ciphertext).unwrap(), b"", b"").unwrap().expose(), INPUT);
    }
}

/// Generates keys until the primes of one allow the exponent.
fn rsa_key_with(exponent: u64) -> rsa::PrivateKey {
    let parameters = Parameters::new(KeyType::Rsa2048, false, false, 0).unwrap();
    let attempt = || {
        let version = KeyVersion::generate(parameters, Timestamp(0), &ENTROPY).unwrap();
        let der = STANDARD.decode(version.export(ExportType::SigningKey, ExportFormat::Der).unwrap().expose()).unwrap();
        let key = rsa::PrivateKey::from_pkcs8_der(&der).unwrap();
        let primes = key.primes().iter().map(|prime| rsa::BoxedUint::clone(prime)).collect();
        rsa::PrivateKey::from_primes(primes, exponent.into()).ok()
    };
    std::iter::repeat_with(attempt).take(200).flatten().next().unwrap()
}

#[test]
fn ecdsa_signs_prehashed_input_of_any_length() {
    type Reference = fn(&[u8], &[u8], &[u8]) -> bool;
    let references: [(&str, usize, Reference); 3] = [
        ("ecdsa-p256", 32, |key, digest, signature| {
            let signature = p256::ecdsa::Signature::from_der(signature).unwrap();
            p256::ecdsa::VerifyingKey::from_public_key_der(key).unwrap().verify_prehash(digest, &signature).is_ok()
        }),
        ("ecdsa-p384", 48, |key, digest, signature| {
            let signature = p384::ecdsa::Signature::from_der(signature).unwrap();
            p384::ecdsa::VerifyingKey::from_public_key_der(key).unwrap().verify_prehash(digest, &signature).is_ok()
        }),
        ("ecdsa-p521", 65, |key, digest, signature| {
            let signature = p521::ecdsa::Signature::from_der(signature).unwrap();
            p521::ecdsa::VerifyingKey::from_public_key_der(key).unwrap().verify_prehash(digest, &signature).is_ok()
        }),
    ];
    let options = SignOptions { prehashed: true, ..SignOptions::default() };
    for (key_type, bytes_read, is_valid) in references {
        let (version, public) = recorded_key(key_type);
        for length in [1, 20, 28, 32, 33, 48, 64, 65, 66, 100] {
            let mut digest: Vec<u8> = (0..length).map(|index| 255 - index).collect();
            let signature = sign(&version, &digest, &options);
            assert!(is_valid(&public, &digest, &signature), "{key_type} {length}");
            assert!(verify(&version, &digest, &signature, &options), "{key_type} {length}");

            digest[bytes_read.min(length.into()) - 1] ^= 1;
            assert!(!verify(&version, &digest, &signature, &options), "{key_type} {length}");
        }
    }
}

#[test]
fn backups_are_written_as_vault_writes_them() {
    fn assert_contains(ours: &Value, theirs: &Value, path: &str) {
        match theirs {
            Value::Object(fields) => {
                let unused = ["storage_prefix", "ParameterSet", "HybridConfig", "CRTValues"];
                for (name, theirs) in fields.iter().filter(|(name, _)| !unused.contains(&name.as_str())) {
                    assert_contains(&ours[name], theirs, &format!("{path}.{name}"));
                }
            }
            Value::Array(items) => {
                assert_eq!(ours.as_array().unwrap().len(), items.len(), "{path}");
                items.iter().enumerate().for_each(|(index, theirs)| assert_contains(&ours[index], theirs, path));
            }
            _ if path.ends_with(".time") => {
                let time = |value: &Value| value.as_str().and_then(Timestamp::parse_rfc3339);
                assert_eq!(time(ours), time(theirs), "{path}");
            }
            _ => assert_eq!(ours, theirs, "{path}"),
        }
    }
    let json = |text: &str| serde_json::from_slice::<Value>(&STANDARD.decode(text).unwrap()).unwrap();
    for key in recorded() {
        let theirs = text(&key["backup"]);
        let ours = Backup::parse(&format!("{theirs}\r\n")).unwrap().encode().unwrap();
        assert_contains(&json(ours.expose()), &json(theirs), text(&key["type"]));
    }
}

#[test]
fn generated_keys_survive_a_backup_and_wrapping() {
    let keys = recorded();
    let (_, wrapping) = latest(text(&keys[7]["backup"]));
    let import = |source: &KeyVersion, wrapped: &str, hash| {
        let key = wrapping.unwrap_key(wrapped, hash).unwrap();
        assert!(KeyVersion::import(source.parameters(), &key, Timestamp(0), &ENTROPY).unwrap().is_same_key(source));
        key
    };
    for key in keys.iter().filter(|key| key["wrapped"].is_string()) {
        let hash = WrappingHash::parse(text(&key["wrapping_hash"])).unwrap();
        import(&latest(text(&key["backup"])).1, text(&key["wrapped"]), hash);
    }

    let template = Backup::parse(text(&keys[1]["backup"])).unwrap();
    let restored = |version: &KeyVersion| {
        let versions = [(1, version.clone())].into();
        let backup = Backup { parameters: version.parameters(), versions, ..template.clone() };
        latest(backup.encode().unwrap().expose()).1
    };
    // The larger RSA keys take seconds to generate, and are among the recorded ones.
    for key_type in KeyType::ALL.into_iter().filter(|key_type| !matches!(key_type, KeyType::Rsa3072 | KeyType::Rsa4096))
    {
        let parameters =
            Parameters::new(key_type, false, false, if key_type == KeyType::Hmac { 64 } else { 0 }).unwrap();
        let [version, other] = [(); 2].map(|()| KeyVersion::generate(parameters, Timestamp(1), &ENTROPY).unwrap());
        assert!(restored(&version).is_same_key(&version) && !other.is_same_key(&version), "{key_type}");
        if key_type.supports_encryption() {
            let ciphertext = version.encrypt(1, b"", b"", b"", &ENTROPY).unwrap();
            let ciphertext = Versioned::ciphertext(&ciphertext).unwrap();
            assert_eq!(restored(&version).decrypt(ciphertext, b"", b"").unwrap().expose(), b"");
            assert!(other.decrypt(ciphertext, b"", b"").is_err());
        }
        let wrapped = wrapping.wrap_key(&version, WrappingHash::Sha224, &ENTROPY).unwrap();
        assert!(wrapping.unwrap_key(&wrapped, WrappingHash::Sha256).is_err());
        let private = import(&version, &wrapped, WrappingHash::Sha224);
        if key_type.supports_signing() {
            let public_half = |version: &KeyVersion| {
                let pem =
                    version.export(ExportType::PublicKey, ExportFormat::Pem).unwrap().expose().replace('\n', "\r\n");
                restored(&KeyVersion::import_public(parameters, &pem, Timestamp(0), &ENTROPY).unwrap())
            };
            let (public, options) = (public_half(&version), SignOptions::default());
            assert!(public.sign(1, INPUT, b"", &options).is_err());
            assert!(public_half(&other).with_private_key(&private).is_err());
            let signature = public.with_private_key(&private).unwrap().sign(1, INPUT, b"", &options).unwrap();
            assert!(public.verify(Versioned::signature(&signature.text).unwrap(), INPUT, b"", &options).unwrap());
        }
    }
}

#[test]
fn convergent_nonces_of_generated_versions_cover_the_associated_data() {
    let key = recorded().into_iter().find(|key| key["convergent_encryption"] == true).unwrap();
    let mut backup = Backup::parse(text(&key["backup"])).unwrap();
    let (theirs, ours) = (backup.latest_version(), backup.latest_version() + 1);
    backup.versions.insert(ours, KeyVersion::generate(backup.parameters, Timestamp(1), &ENTROPY).unwrap());
    let restored = Backup::parse(backup.encode().unwrap().expose()).unwrap();
    for (number, distinct) in [(theirs, 1), (ours, 3)] {
        let nonces = ["", "a", "b"].map(|header| {
            let [before, after] = [&backup, &restored]
                .map(|key| key.versions[&number].encrypt(1, INPUT, CONTEXT, header.as_bytes(), &ENTROPY).unwrap());
            assert_eq!(before, after);
            STANDARD.decode(after.strip_prefix("vault:v1:").unwrap()).unwrap()[..12].to_vec()
        });
        assert_eq!(BTreeSet::from(nonces).len(), distinct, "version {number}");
    }
}

#[test]
fn damaged_backups_are_refused_with_the_cause() {
    let long = format!("\"N\":{}", "9".repeat(100_000));
    for (key_type, from, to, cause) in [
        ("aes256-gcm96", "\"type\":0", "\"type\":8", "invalid key size 32 bytes"),
        ("aes256-gcm96", "\"type\":0", "\"type\":10", "managed_key is not supported"),
        ("aes256-gcm96", "\"type\":0", "\"type\":99", "number 99 is not supported"),
        ("aes256-gcm96", "\"type\":0", "\"type\":2", "not an Ed25519 key pair"),
        ("aes256-gcm96", "\"latest_version\":1", "\"latest_version\":4000000000", "latest version"),
        ("aes256-gcm96", "\"min_decryption_version\":1", "\"min_decryption_version\":2", "contradict"),
        ("aes256-gcm96", "\"min_decryption_version\":1", "\"min_decryption_version\":-1", "not the JSON"),
        ("aes256-gcm96", "\"version_template\":\"\"", "\"version_template\":\"x\"", "version_template"),
        ("aes256-gcm96", "]}}", "", "cut off"),
        ("aes128-gcm96", "\"min_available_version\":2", "\"min_available_version\":3", "do not match"),
        ("aes128-gcm96", "\"archived_keys\"", "\"other\"", "is missing"),
        ("ecdsa-p256", "\"type\":1", "\"type\":6", "not a key of type ecdsa-p384"),
        ("ecdsa-p256", "\"ec_d\":", "\"ec_d\":7,\"other\":", "not a key of type ecdsa-p256"),
        ("rsa-2048", "\"type\":3", "\"type\":4", "expected 4096 bits, got 2048"),
        ("rsa-2048", "\"N\":", &long, "malformed"),
        ("rsa-2048", "\"E\":65537", "\"E\":0", "public exponent"),
        ("rsa-2048", "\"E\":65537", "\"E\":3", "do not form a key"),
        ("rsa-2048", "\"D\":", "\"D\":0,\"other\":", "do not form a key"),
        ("rsa-2048", "\"Primes\":", "\"Primes\":[0,1],\"other\":", "do not form a key"),
    ] {
        let error = Backup::parse(&STANDARD.encode(backup_json(key_type).replace(from, to))).unwrap_err().to_string();
        assert!(error.contains(cause), "{from}: {error}");
    }
}

#[test]
fn keys_of_early_releases_and_of_openbao_open() {
    let key = STANDARD.encode([7; 32]);
    let version = |settings: &str| {
        let policy = format!(r#"{{"name":"old","keys":{{"1":{{"key":"{key}","creation_time":1}}}},{settings}}}"#);
        Backup::from_storage(policy.as_bytes(), None).unwrap().versions.remove(&1).unwrap()
    };
    assert_eq!(version(r#""type":10,"key_size":32"#).parameters().key_type, KeyType::Hmac);
    assert_eq!(version(r#""type":11"#).parameters().key_type, KeyType::XChaCha20Poly1305);

    // Python's `cryptography`: AES-GCM with a nonce of zeros, under HMAC(key, 0u32 | "context" | 256u32).
    let ciphertext = Versioned::ciphertext("vault:v0:AAAAAAAAAAAAAAAAo30CB0k3f1rGdEJz9GuVks8NIA==").unwrap();
    assert_eq!(version(r#""derived":true"#).decrypt(ciphertext, CONTEXT, b"").unwrap().expose(), b"old");
    let second = version(r#""derived":true,"convergent_encryption":true,"convergent_version":2"#);
    assert_eq!(second.decrypt(ciphertext, CONTEXT, b"").unwrap().expose(), b"old");
    assert!(second.encrypt(1, b"", CONTEXT, b"", &ENTROPY).unwrap_err().to_string().contains("rotate the key"));
    let first = version(r#""derived":true,"convergent_encryption":true"#);
    assert!(first.decrypt(ciphertext, CONTEXT, b"").unwrap_err().to_string().contains("decrypt them with Vault"));
}

#[test]
fn malformed_text_has_vaults_messages() {
    for (text, offset) in [("!", 0), ("YQ", 0), ("YWJjZA", 4), ("YQ=", 3), ("YQ=a", 2), ("YQ==a", 4), ("Y===", 1)] {
        assert_eq!(decode_base64(text).unwrap_err().to_string(), format!("illegal base64 data at input byte {offset}"));
    }
    assert_eq!(decode_base64("Y\r\nR==\n").unwrap(), b"a");
    let (_, version) = latest(text(&recorded()[1]["backup"]));
    for (text, message) in [
        ("v1:YQ==", "invalid ciphertext: no prefix"),
        ("vault:v1", "invalid ciphertext: wrong number of fields"),
        ("vault:vx:", "invalid ciphertext: version number could not be decoded"),
        ("vault:v1:!", "invalid ciphertext: could not decode base64"),
        ("vault:v1:YQ==", "invalid ciphertext length"),
        ("vault:v1:AAAAAAAAAAAAAAAA", "cipher: message authentication failed"),
    ] {
        let error = Versioned::ciphertext(text).and_then(|parsed| version.decrypt(parsed, b"", b"")).unwrap_err();
        assert_eq!(error.to_string(), message);
    }
}
