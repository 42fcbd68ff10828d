//! Makes certificates. An [`Unsigned`] certificate has names that its role allows, and a [`Signer`] adds the limits of
//! the issuer.

mod constraints;
pub(crate) mod extensions;
pub(crate) mod limits;
pub(crate) mod request;
pub(crate) mod response;
pub(crate) mod syntax;

use std::sync::Arc;

use keyward_core::error::Refusal;
use keyward_core::pipeline::certificates::Requester;
use keyward_core::pipeline::context::Context;
use keyward_core::runtime::worker::Worker;
use keyward_model::Id;
use keyward_policy::Subject;

use self::extensions::Extensions;
use crate::authority::{Authority, Issuer, Urls};
use crate::chain::Chain;
use crate::role::Role;
use crate::x509::{Certificate, Csr, DER_BYTES_MAX, Names, PrivateKey, PublicKey, der, format_time, oid};
use crate::{certificates, failure, issuers, offload, urls};

/// The backdating of a certificate whose role sets none.
const BACKDATE_S: i64 = 30;

/// A new certificate. The caller stores it before anybody sees it.
pub(crate) struct NewCertificate {
    pub(crate) der: Vec<u8>,
    /// Big-endian, without leading zeros.
    pub(crate) serial: Vec<u8>,
    pub(crate) issuer: Id,
    pub(crate) not_after: i64,
}

/// A certificate without its key and issuer.
pub(crate) struct Unsigned {
    subject: Vec<u8>,
    names: Names,
    not_before: i64,
    not_after: i64,
    is_ca: bool,
    signature_bits: i64,
    use_pss: bool,
    pub(crate) extensions: Extensions,
}

/// An issuer that may issue certificates, with its key.
pub(crate) struct Signer<'a> {
    pub(crate) issuer: &'a Issuer,
    pub(crate) chain: Chain<'a>,
    /// All issuers of the mount above it, on any path.
    ancestors: Vec<&'a Issuer>,
    pub(crate) key: Arc<PrivateKey>,
    pub(crate) urls: Urls,
}

/// For fuzzing: reads a CSR, or a text as a host name and as a URI. Returns the host names if a role for the
/// subdomains of `domain` allows them.
pub fn names_allowed_below(domain: &str, input: &[u8]) -> Option<Vec<String>> {
    let names = match Csr::from_der(input) {
        Ok(csr) if csr.public_key.has_signed(input) => csr.names,
        Ok(_) => return None,
        Err(_) => {
            let text = std::str::from_utf8(input).ok()?;
            let host = syntax::uri_host(text).filter(|host| !host.is_empty()).unwrap_or(text);
            Names { dns: vec![syntax::to_ascii(host).ok()?], ..Names::default() }
        }
    };
    let allowed_domains = vec![domain.to_owned()];
    let role = Role { allowed_domains, allow_subdomains: true, allow_localhost: false, ..Role::default() };
    limits::check_names(&role, None, &names).ok().map(|()| names.dns)
}

/// Issues for exactly these names, if the role allows them. Of the request only the key and the signature count.
/// The certificate ends after `ttl_max_s` or with its issuer, if the role does not end it before.
/// A refused name or key is `Refusal::Malformed`.
pub(crate) async fn for_names(
    context: &Context<'_>,
    role: &Role,
    issuer_ref: &str,
    csr: &Csr,
    names: Names,
    ttl_max_s: i64,
) -> Result<NewCertificate, Refusal> {
    let mount = context.mount()?;
    let now = context.worker.app.barrier.now().seconds();
    let authority = Authority::find(context.worker, mount.id)?;
    let signer = Signer::new(context.worker, mount.id, &authority, issuer_ref)?;
    limits::check_key(role, csr.kind).map_err(Refusal::malformed)?;

    let end = limits::end(role, mount, now, 0, "", &mut Vec::new()).map_err(Refusal::malformed)?;
    let truncates = signer.issuer.leaf_not_after_behavior != "always_enforce_err";
    let end = signer.limit_end(end.min(now.saturating_add(ttl_max_s)), truncates)?;

    // An ACME client sees no warning, and renews by the end of its own certificate.
    let end = signer.chain.validity.end().filter(|last| *last > now).map_or(end, |last| end.min(last));
    let mut unsigned = Unsigned::new(role, None, names, now, end)?;
    unsigned.extensions.add_purposes(role, csr.kind).map_err(Refusal::malformed)?;

    signer.sign(context.worker, unsigned, &csr.public_key, Some(csr)).await.map_err(|refusal| match refusal {
        Refusal::MalformedAs500(text) => Refusal::Malformed(text),
        other => other,
    })
}

impl NewCertificate {
    pub(crate) fn to_store<'a>(
        &'a self,
        role: Option<&'a str>,
        requester: &'a Requester,
    ) -> certificates::NewCertificate<'a> {
        certificates::NewCertificate {
            der: &self.der,
            serial: &self.serial,
            not_after_s: self.not_after,
            role,
            requester,
        }
    }
}

impl Unsigned {
    /// Checks the finished names against the role. `caller` fills its templates.
    pub(crate) fn new(
        role: &Role,
        caller: Option<&Subject>,
        names: Names,
        now: i64,
        not_after: i64,
    ) -> Result<Self, Refusal> {
        limits::check_names(role, caller, &names).map_err(Refusal::malformed)?;
        let backdate = if role.not_before_duration > 0 { role.not_before_duration } else { BACKDATE_S };
        let not_before = now.saturating_sub(backdate);
        if not_after <= not_before {
            return Err(Refusal::malformed("notAfter before notBefore"));
        }

        let subject = subject(role, &names);
        let alternative = names.encode_alternative().map_err(Refusal::malformed)?;
        let mut extensions = Extensions::default();
        extensions.add_list(oid::SUBJECT_ALT_NAME, subject.is_empty(), &alternative);

        let subject = der::sequence(&[&subject]);
        let signature_bits = role.signature_bits;
        let use_pss = role.use_pss;
        Ok(Self { subject, names, not_before, not_after, is_ca: false, signature_bits, use_pss, extensions })
    }

    /// Another authority's certificate, for a new signature.
    pub(crate) fn copy_of(certificate: &Certificate) -> Self {
        let of_issuer = [oid::AUTHORITY_KEY_ID, oid::AUTHORITY_INFO_ACCESS, oid::CRL_DISTRIBUTION_POINTS];
        Self {
            subject: certificate.subject.clone(),
            names: certificate.names.clone(),
            not_before: certificate.not_before,
            not_after: certificate.not_after,
            is_ca: true,
            signature_bits: 0,
            use_pss: false,
            extensions: Extensions::copy(&certificate.extensions, &of_issuer),
        }
    }

    pub(crate) fn ending_at(self, not_after: i64) -> Self {
        Self { not_after, ..self }
    }

    /// Takes the subject and the extensions of a request unchecked. It never makes an authority.
    pub(crate) fn take_verbatim(&mut self, csr: &Csr) {
        self.subject = csr.subject.clone();
        self.names = csr.names.clone();
        self.extensions = Extensions::copy(&csr.extensions, &[oid::BASIC_CONSTRAINTS, oid::AUTHORITY_KEY_ID]);
    }

    pub(crate) fn make_authority(&mut self, max_path_length: Option<u32>) {
        let length = max_path_length.map(|length| der::integer(&length.to_be_bytes())).unwrap_or_default();
        self.extensions.add(oid::BASIC_CONSTRAINTS, true, der::sequence(&[der::TRUE, &length]));
        self.is_ca = true;
    }

    pub(crate) fn has_subject(&self) -> bool {
        self.subject.len() > 2
    }

    /// Makes a root.
    pub(crate) async fn self_sign(mut self, worker: &Worker, key: Arc<PrivateKey>) -> Result<Certificate, Refusal> {
        self.extensions.add_key_ids(&key.public().id(), &key.public().id());
        let message = self.encode(&new_serial(worker), &self.subject, &key, key.public());
        Certificate::from_der(&self.sign(worker, key, message, None).await?).map_err(Refusal::malformed)
    }

    /// Makes a certificate request.
    pub(crate) async fn into_request(self, worker: &Worker, key: Arc<PrivateKey>) -> Result<Vec<u8>, Refusal> {
        let extensions = self.extensions.encode();
        let values = der::element(der::SET, &[&der::sequence(&[&extensions])]);
        let attribute = der::sequence(&[&der::oid(oid::EXTENSION_REQUEST), &values]);
        let attributes = der::tagged(0, if extensions.is_empty() { &[] } else { &attribute });
        let message = der::sequence(&[&der::integer(&[0]), &self.subject, &key.public().info, &attributes]);
        self.sign(worker, key, message, None).await
    }

    fn encode(&self, serial: &[u8], issuer: &[u8], signer: &PrivateKey, key: &PublicKey) -> Vec<u8> {
        der::sequence(&[
            &der::tagged(0, &der::integer(&[2])),
            &der::integer(serial),
            &signer.kind().algorithm(self.signature_bits, self.use_pss).identifier(),
            issuer,
            &der::sequence(&[&der::time(self.not_before), &der::time(self.not_after)]),
            &self.subject,
            &key.info,
            &der::tagged(3, &der::sequence(&[&self.extensions.encode()])),
        ])
    }

    async fn sign(
        &self,
        worker: &Worker,
        key: Arc<PrivateKey>,
        message: Vec<u8>,
        csr: Option<&Csr>,
    ) -> Result<Vec<u8>, Refusal> {
        // With its signature it must stay small enough to be read again.
        if message.len() > DER_BYTES_MAX - 2048 {
            return Err(Refusal::malformed(format!("the certificate would be larger than {DER_BYTES_MAX} bytes")));
        }
        if key.kind().name() == "rsa" && !matches!(self.signature_bits, 0 | 256 | 384 | 512) {
            return Err(Refusal::malformed(format!("unsupported hash signature algorithm: {}", self.signature_bits)));
        }

        let algorithm = key.kind().algorithm(self.signature_bits, self.use_pss);
        let is_slow = key.kind().is_slow();
        let proof = csr.map(|csr| (csr.public_key.clone(), csr.der.clone()));
        let work = move || match proof {
            Some((public, request)) if !public.has_signed(&request) => Err("request signature invalid".to_owned()),
            _ => key.sign(algorithm, &message),
        };
        offload::run(worker, is_slow, work).await?.map_err(Refusal::malformed)
    }
}

impl<'a> Signer<'a> {
    pub(crate) fn new(worker: &Worker, mount: Id, authority: &'a Authority, reference: &str) -> Result<Self, Refusal> {
        let missing = |why: String| failure(format!("could not fetch the CA certificate (was one set?): {why}"));
        let unusable = |why: String| failure(format!("error fetching CA certificate: {why}"));
        let issuer = authority.issuer(reference).map_err(missing)?;
        if !issuer.issues_certificates || issuer.revoked.is_some() {
            let id = issuer.id.to_uuid();
            let name = &issuer.name;
            let usage = issuers::usage_of(issuer);
            return Err(unusable(format!(
                "error while attempting to use issuer {id}: requested usage issuing-certificates for issuer \
                 [id:{id} / name:{name}] but only had usage {usage}"
            )));
        }

        if !issuer.certificate.may_sign_certificates() {
            return Err(unusable(crate::bundle::missing_key_usage(&issuer.certificate)));
        }

        let key = authority.signer(issuer).map_err(|refusal| match refusal {
            Refusal::Malformed(why) => missing(why.into_owned()),
            other => other,
        })?;

        let urls = if issuer.urls.is_empty() { &authority.config.urls } else { &issuer.urls };
        let urls = urls::render(urls, &authority.config, issuer.id)
            .map_err(|why| unusable(format!("unable to fetch AIA URL information: {why}")))?;
        let chain = Chain::of(worker, mount, authority, issuer)?;
        Ok(Self { issuer, chain, ancestors: authority.chain(issuer), key, urls })
    }

    /// Applies `leaf_not_after_behavior` to the end of a certificate, unless the caller `truncates` anyway.
    pub(crate) fn limit_end(&self, end: i64, truncates: bool) -> Result<i64, Refusal> {
        let own = self.issuer.certificate.not_after;
        let behavior = self.issuer.leaf_not_after_behavior.as_str();
        match behavior {
            _ if end <= own || truncates => Ok(end.min(own)),
            "truncate" => Ok(own),
            "permit" => Ok(end),
            _ => Err(Refusal::malformed(format!(
                "cannot satisfy request, as TTL would result in notAfter of {} that is beyond the expiration of the \
                 CA certificate at {}",
                format_time(end),
                format_time(own)
            ))),
        }
    }

    /// Signs a certificate for `key`. A `csr` must have a valid signature.
    pub(crate) async fn sign(
        &self,
        worker: &Worker,
        mut unsigned: Unsigned,
        key: &PublicKey,
        csr: Option<&Csr>,
    ) -> Result<NewCertificate, Refusal> {
        let own = &self.issuer.certificate;
        let now_s = worker.app.barrier.now().seconds();
        if own.not_after < now_s {
            let text = format!("the issuer expired at {}: rotate it", format_time(own.not_after));
            return Err(Refusal::malformed(text));
        }
        if let Some(why) = self.chain.validity.error(now_s) {
            return Err(Refusal::malformed(format!("{why}: import its successor, or use another issuer")));
        }

        constraints::check(own, &self.ancestors, &unsigned.names, unsigned.is_ca).map_err(failure)?;
        unsigned.extensions.add_key_ids(&key.id(), &own.key_id);
        unsigned.extensions.add_urls(&self.urls);

        let serial = new_serial(worker);
        let message = unsigned.encode(&serial, &own.subject, &self.key, key);
        let der = unsigned.sign(worker, Arc::clone(&self.key), message, csr).await?;
        Ok(NewCertificate { der, serial, issuer: self.issuer.id, not_after: unsigned.not_after })
    }
}

/// Twenty bytes, positive, and without a leading zero digit, which some tools drop.
fn new_serial(worker: &Worker) -> Vec<u8> {
    let mut serial = vec![0; 20];
    worker.app.barrier.entropy().fill(&mut serial);
    serial[0] = 0x10 + serial[0] % 0x70;
    serial
}

/// The members of the subject, encoded as Vault does it: a reissued root must have the same bytes.
fn subject(role: &Role, names: &Names) -> Vec<u8> {
    let parts: [(&[u8], &[String]); 9] = [
        (oid::COUNTRY, &role.country),
        (oid::PROVINCE, &role.province),
        (oid::LOCALITY, &role.locality),
        (oid::STREET_ADDRESS, &role.street_address),
        (oid::POSTAL_CODE, &role.postal_code),
        (oid::ORGANIZATION, &role.organization),
        (oid::ORGANIZATIONAL_UNIT, &role.ou),
        (oid::COMMON_NAME, std::slice::from_ref(&names.common_name)),
        (oid::SERIAL_NUMBER, std::slice::from_ref(&names.serial_number)),
    ];

    let mut out = Vec::new();
    for (id, values) in parts.into_iter().chain(names.user_ids.chunks(1).map(|value| (oid::USER_ID, value))) {
        let attribute = |value: &String| {
            let is_printable = value.bytes().all(|it| it.is_ascii_alphanumeric() || b" '()+,-./:=?".contains(&it));
            let tag = if is_printable { der::PRINTABLE_STRING } else { der::UTF8_STRING };
            der::sequence(&[&der::oid(id), &der::element(tag, &[value.as_bytes()])])
        };
        let mut set: Vec<_> = values.iter().filter(|value| !value.is_empty()).map(attribute).collect();
        set.sort_unstable();
        set.dedup();
        if !set.is_empty() {
            out.extend(der::element(der::SET, &[&set.concat()]));
        }
    }

    out
}
