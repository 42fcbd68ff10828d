//! Finds the certificate of `pkiCert` in the template's destination, so that a restart issues no new one.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use keyward_model::Timestamp;
use keyward_wire::duration;
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use serde_json::{Map, Value};
use x509_parser::asn1_rs::FromDer as _;
use x509_parser::certificate::X509Certificate;
use x509_parser::certification_request::X509CertificationRequest;
use x509_parser::extensions::{GeneralName, ParsedExtension};
use x509_parser::pem::parse_x509_pem;
use zeroize::Zeroizing;

const NAME_PARAMETERS: [&str; 4] = ["common_name", "alt_names", "ip_sans", "uri_sans"];
/// Seconds by which the server's clock may be ahead.
pub(super) const SKEW_S: i64 = 60;

/// A call of `pkiCert`. As in Vault, each template has its own certificate.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct CertificateUse {
    pub(super) destination: PathBuf,
    /// Those of `Key`, `CA` and `CAChain` that the template names. Rendering without one could empty a file.
    pub(super) fields: Vec<&'static str>,
    /// The other files of the template, where the key may be.
    pub(super) key_files: Vec<PathBuf>,
}

/// A certificate of an earlier run.
pub(super) struct StoredCertificate {
    /// The members of the response that issued it.
    pub(super) data: Map<String, Value>,
    pub(super) renew_in: Duration,
}

impl StoredCertificate {
    /// Returns `None` unless the text has the `used` fields and one certificate, which fits the names, `csr` and `ttl`
    /// in the `name=value` pairs and has more than a third of its lifetime left. The key may be in a file of its own.
    pub(super) fn parse(text: &str, pairs: &[String], used: &CertificateUse, now: Timestamp) -> Option<Self> {
        let mut found = None;
        let mut key = None;
        let mut chain = Vec::new();
        let mut has_root = false;
        for block in blocks(text) {
            if block.ends_with("PRIVATE KEY-----") {
                if key.replace(block).is_some() {
                    return None;
                }
                continue;
            }

            let (_, pem) = parse_x509_pem(block.as_bytes()).ok()?;
            let certificate = pem.parse_x509().ok()?;
            if certificate.is_ca() {
                has_root |= certificate.subject().as_raw() == certificate.issuer().as_raw();
                if !chain.contains(&block) {
                    chain.push(block);
                }
                continue;
            }

            if found.is_some() || names(&certificate)? != requested_names(pairs) {
                return None;
            }

            let validity = certificate.validity();
            let start = validity.not_before.timestamp();
            let end = validity.not_after.timestamp();
            let ttl_ns = parameter(pairs, "ttl").and_then(|ttl| duration::parse(ttl).ok());
            if ttl_ns.is_some_and(|ttl| ttl > 0 && end - now.seconds() > ttl / 1_000_000_000 + SKEW_S)
                || start > now.seconds() + SKEW_S
                || parameter(pairs, "csr").is_some_and(|csr| matches_csr(&certificate, csr) != Some(true))
            {
                return None;
            }

            let left = u64::try_from(end - (end - start) / 3 - now.seconds()).ok()?;
            let serial = certificate.raw_serial_as_string();
            found = Some(Self {
                data: Map::from_iter([
                    ("certificate".to_owned(), Value::from(block)),
                    ("serial_number".to_owned(), Value::from(serial.trim_start_matches("00:"))),
                    ("expiration".to_owned(), Value::from(end)),
                ]),
                renew_in: Duration::from_secs(left),
            });
        }

        let mut found = found?;
        let certificate = found.data.get("certificate")?.as_str()?;
        let separate = used.key_files.iter().filter(|_| key.is_none()).find_map(|path| read_key(path, certificate));
        let key = key.or(separate.as_deref().map(String::as_str));

        let present = [("Key", key.is_some()), ("CA", !chain.is_empty()), ("CAChain", has_root)];
        if present.iter().any(|(field, is_present)| !*is_present && used.fields.contains(field)) {
            return None;
        }

        found.data.insert("private_key".into(), key.into());
        found.data.insert("issuing_ca".into(), chain.first().copied().into());

        // Without `CAChain`, further intermediates in the file came with `CA`.
        if !used.fields.contains(&"CAChain") {
            let has_parent =
                |block: &&str| key_ids(block).is_some_and(|[own, parent]| !parent.is_empty() && own != parent);
            found.data.insert("cross_certificates".into(), chain.iter().copied().skip(1).filter(has_parent).collect());
        }

        found.data.insert("ca_chain".into(), chain.into());
        Some(found)
    }

    /// Whether it names the key of this PEM certificate as its issuer's.
    pub(super) fn is_issued_by(&self, issuer: &str) -> bool {
        let own = self.data.get("certificate").and_then(Value::as_str).and_then(key_ids);
        own.zip(key_ids(issuer)).is_some_and(|(own, issuer)| own[1] == issuer[0])
    }
}

/// The PEM blocks in a text, without their last line end.
pub(super) fn blocks(mut text: &str) -> impl Iterator<Item = &str> {
    std::iter::from_fn(move || {
        let rest = &text[text.find("-----BEGIN ")?..];
        let label = rest.find("-----END ")? + "-----END ".len();
        let (block, after) = rest.split_at(label + rest[label..].find("-----")? + "-----".len());
        text = after;
        Some(block)
    })
}

/// The key in a file, if it is the certificate's. A crash between the writes of the two files leaves another one.
fn read_key(path: &Path, certificate: &str) -> Option<Zeroizing<String>> {
    // Reading a pipe would block.
    let text = Zeroizing::new(path.is_file().then(|| keyward_sdk::files::read_text(path))?.ok()?);
    let key = blocks(&text).find(|block| block.ends_with("PRIVATE KEY-----"))?;
    let chain = vec![CertificateDer::from_pem_slice(certificate.as_bytes()).ok()?];
    let der = PrivateKeyDer::from_pem_slice(key.as_bytes()).ok()?;
    CertifiedKey::from_der(chain, der, &aws_lc_rs::default_provider()).ok()?;
    Some(Zeroizing::new(key.to_owned()))
}

fn requested_names(pairs: &[String]) -> BTreeSet<String> {
    let lists = pairs.iter().filter_map(|pair| pair.split_once('='));
    let names = lists.filter(|(name, _)| NAME_PARAMETERS.contains(&name.trim())).flat_map(|(_, list)| list.split(','));
    names.map(|name| name.trim().to_lowercase()).filter(|name| !name.is_empty()).collect()
}

fn names(certificate: &X509Certificate<'_>) -> Option<BTreeSet<String>> {
    let common = certificate.subject().iter_common_name().filter_map(|name| name.as_str().ok());
    let mut all: BTreeSet<String> = common.map(str::to_lowercase).collect();
    let alternative = certificate.subject_alternative_name().ok()?;
    all.extend(alternative.iter().flat_map(|found| &found.value.general_names).filter_map(name_text));
    Some(all)
}

fn name_text(name: &GeneralName<'_>) -> Option<String> {
    Some(match name {
        GeneralName::DNSName(name) | GeneralName::RFC822Name(name) | GeneralName::URI(name) => name.to_lowercase(),
        GeneralName::IPAddress(bytes) => match <[u8; 4]>::try_from(*bytes) {
            Ok(v4) => IpAddr::from(v4).to_string(),
            Err(_) => IpAddr::from(<[u8; 16]>::try_from(*bytes).ok()?).to_string(),
        },
        _ => return None,
    })
}

fn parameter<'a>(pairs: &'a [String], name: &str) -> Option<&'a str> {
    let mut all = pairs.iter().filter_map(|pair| pair.split_once('='));
    all.rfind(|pair| pair.0.trim() == name).map(|pair| pair.1.trim())
}

/// Whether the certificate has the key and the alternative names of a CSR. `None` if that cannot be read.
fn matches_csr(certificate: &X509Certificate<'_>, csr: &str) -> Option<bool> {
    let (_, pem) = parse_x509_pem(csr.as_bytes()).ok()?;
    let (_, request) = X509CertificationRequest::from_der(&pem.contents).ok()?;
    let mut asked: BTreeSet<String> = BTreeSet::new();
    for extension in request.requested_extensions().into_iter().flatten() {
        if let ParsedExtension::SubjectAlternativeName(found) = extension {
            asked.extend(found.general_names.iter().filter_map(name_text));
        }
    }
    let has_key = request.certification_request_info.subject_pki.raw == certificate.public_key().raw;
    Some(has_key && asked.is_subset(&names(certificate)?))
}

/// The identifiers of a PEM certificate's own key and of its issuer's.
fn key_ids(text: &str) -> Option<[Vec<u8>; 2]> {
    let (_, pem) = parse_x509_pem(text.as_bytes()).ok()?;
    let certificate = pem.parse_x509().ok()?;
    let mut ids = [Vec::new(), Vec::new()];
    for extension in certificate.extensions() {
        match extension.parsed_extension() {
            ParsedExtension::SubjectKeyIdentifier(id) => ids[0] = id.0.to_vec(),
            ParsedExtension::AuthorityKeyIdentifier(id) => ids[1] = id.key_identifier.as_ref()?.0.to_vec(),
            _ => {}
        }
    }
    Some(ids)
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, DistinguishedName, KeyPair, date_time_ymd};

    use super::*;

    fn using(fields: &[&'static str]) -> CertificateUse {
        CertificateUse { destination: PathBuf::new(), fields: fields.to_vec(), key_files: Vec::new() }
    }

    #[test]
    fn a_key_in_a_file_of_its_own_is_reused_if_it_is_the_certificates() {
        let mut params = CertificateParams::new(["a.test".to_owned()]).unwrap();
        params.distinguished_name = DistinguishedName::new();
        let key = KeyPair::generate().unwrap();
        let certificate = params.self_signed(&key).unwrap().pem();

        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("key.pem");
        let template = format!(r#"{{{{ with 1 }}}}{{{{ .Key | writeToFile {path:?} "" "" "0600" }}}}{{{{ end }}}}"#);
        let key_files = crate::template::parse::parse("", &template, "{{", "}}").unwrap().written_paths;
        let used = CertificateUse { key_files, ..using(&["Cert", "Key"]) };
        let now = Timestamp::parse_rfc3339("2030-01-01T00:00:00Z").unwrap();
        let stored = || StoredCertificate::parse(&certificate, &["common_name=a.test".to_owned()], &used, now);

        assert!(stored().is_none());
        std::fs::write(&path, KeyPair::generate().unwrap().serialize_pem()).unwrap();
        assert!(stored().is_none());
        std::fs::write(&path, key.serialize_pem()).unwrap();
        assert_eq!(stored().unwrap().data["private_key"], key.serialize_pem().trim_end());
    }

    #[test]
    fn only_a_complete_and_fresh_certificate_with_the_same_names_is_reused() {
        let mut params = CertificateParams::new(["a.test".to_owned(), "127.0.0.1".to_owned()]).unwrap();
        (params.not_before, params.not_after) = (date_time_ymd(2030, 1, 1), date_time_ymd(2030, 1, 31));
        params.distinguished_name = DistinguishedName::new();
        let key = KeyPair::generate().unwrap();
        let alone = params.self_signed(&key).unwrap().pem();
        let both = format!("# web\n{alone}{}", key.serialize_pem());
        let same = "common_name=A.test ip_sans=127.0.0.1";
        for (text, pairs, field, day, days_left) in [
            (&both, same, "Key", 11, Some(10)),
            (&both, same, "Key", 22, None),
            (&both, same, "CA", 11, None),
            (&both, "common_name=a.test", "Key", 11, None),
            (&alone, same, "", 11, Some(10)),
            (&alone, same, "Key", 11, None),
            (&alone.repeat(2), same, "", 11, None),
        ] {
            let pairs: Vec<String> = pairs.split(' ').map(str::to_owned).collect();
            let now = Timestamp::parse_rfc3339(&format!("2030-01-{day}T00:00:00Z")).unwrap();
            let found = StoredCertificate::parse(text, &pairs, &using(&[field]), now);
            assert_eq!(found.map(|found| found.renew_in.as_secs() / 86_400), days_left, "{pairs:?} {field} {day}");
        }

        let csr = |params: &CertificateParams, key: &KeyPair| {
            format!("csr={}", params.serialize_request(key).unwrap().pem().unwrap())
        };
        for (pair, is_reused) in [
            ("ttl=720h".to_owned(), true),
            ("ttl=72h".to_owned(), false),
            (csr(&params, &key), true),
            (csr(&params, &KeyPair::generate().unwrap()), false),
            (csr(&CertificateParams::new(["b.test".to_owned()]).unwrap(), &key), false),
        ] {
            let pairs: Vec<String> = same.split(' ').map(str::to_owned).chain([pair]).collect();
            let now = Timestamp::parse_rfc3339("2030-01-11T00:00:00Z").unwrap();
            assert_eq!(StoredCertificate::parse(&alone, &pairs, &using(&[]), now).is_some(), is_reused, "{pairs:?}");
        }
    }
}
