//! Why a service gave no answer.

use std::io;

use rustls::CertificateError;

/// Why a service gave no answer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Outage {
    /// Nothing accepts connections there.
    Unreachable,
    /// Its name is not known.
    UnknownName,
    /// Its name stands for addresses that no request goes to.
    Address,
    /// Its certificate is signed by nobody who is trusted.
    Untrusted,
    /// Its certificate is for another name.
    WrongName,
    /// Its certificate has expired, or is not valid yet.
    Expired,
    /// There is no TLS, or none of our kind.
    NoTls,
    /// The deadline passed.
    Slow,
    /// It closed the connection.
    Closed,
    /// What came is no HTTP.
    NotHttp,
    /// The answer is larger than any should be.
    Large,
    /// It redirects to an address that is not configured.
    Elsewhere,
}

impl Outage {
    /// The outage in words that follow "the store is not available:".
    pub fn text(self) -> &'static str {
        match self {
            Self::Unreachable => "nothing answers at its address",
            Self::UnknownName => "the name in its address is not known",
            Self::Address => "the name in its address stands for an address that no request may go to",
            Self::Untrusted => "its certificate is not trusted",
            Self::WrongName => "its certificate is for another name",
            Self::Expired => "its certificate is not valid now",
            Self::NoTls => "it does not speak TLS as expected",
            Self::Slow => "it did not answer in time",
            Self::Closed => "it closed the connection before it answered",
            Self::NotHttp => "it does not speak HTTP",
            Self::Large => "its answer is too large",
            Self::Elsewhere => "it redirects to an address that is not configured",
        }
    }

    /// Whether the service does not answer at all.
    pub(crate) fn is_silence(self) -> bool {
        !matches!(self, Self::NotHttp | Self::Large | Self::Elsewhere)
    }

    /// Whether the request surely did not reach the service.
    pub fn is_before_request(self) -> bool {
        !matches!(self, Self::Slow | Self::Closed | Self::NotHttp | Self::Large | Self::Elsewhere)
    }
}

/// What it means that TLS was not agreed on.
pub(crate) fn of_handshake(error: &io::Error) -> Outage {
    let tls = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
    tls.map_or(Outage::Closed, of_tls)
}

/// What it means that an exchange was broken off.
pub(crate) fn of_exchange(error: &hyper::Error) -> Outage {
    match error {
        error if error.is_parse_too_large() => Outage::Large,
        error if error.is_parse() => Outage::NotHttp,
        _ => Outage::Closed,
    }
}

fn of_tls(error: &rustls::Error) -> Outage {
    use CertificateError as Bad;
    match error {
        rustls::Error::InvalidCertificate(Bad::NotValidForName | Bad::NotValidForNameContext { .. }) => {
            Outage::WrongName
        }
        rustls::Error::InvalidCertificate(
            Bad::Expired | Bad::ExpiredContext { .. } | Bad::NotValidYet | Bad::NotValidYetContext { .. },
        ) => Outage::Expired,
        rustls::Error::InvalidCertificate(_) => Outage::Untrusted,
        _ => Outage::NoTls,
    }
}
