//! Failures before an HTTP response.

use std::fmt;

use crate::Setting;

/// An address that gave no HTTP answer.
#[derive(Clone, Debug)]
pub struct Unreachable {
    /// The address that was tried.
    pub address: String,
    /// Where that address came from.
    pub origin: String,
    /// What happened there.
    pub fault: Fault,
    /// The authorities that its certificate was held against.
    pub authority: Authority,
    /// The proxy that requests go through, if one was named.
    pub proxy: Option<Setting>,
}

/// Whom we believed, and whom to believe instead.
#[derive(Clone, Debug, Default)]
pub struct Authority {
    /// The file or folder that was looked at, with where its name came from; empty if nobody knows.
    pub looked_at: String,
    /// The file that holds this server's authority, if it is known.
    pub to_use: Option<String>,
}

/// What happened instead of an HTTP answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fault {
    /// Nobody listens.
    ConnectionRefused,
    /// The name is not known.
    UnknownHost,
    /// No answer in time.
    Timeout,
    /// There is no way to the machine, or it does not answer at all.
    NoRoute,
    /// The certificate is signed by nobody we know.
    UnknownAuthority,
    /// The certificate is for another name.
    WrongName,
    /// The certificate's time is over, or has not come.
    Expired,
    /// We spoke TLS and the port does not.
    PlainHttpPort,
    /// We spoke plain HTTP and the port answered in another language, most likely TLS.
    NotHttp,
    /// Anything else, in the words of the library.
    Other(String),
}

impl Unreachable {
    /// The proxy, if the fault may be the proxy's rather than the server's.
    pub fn suspected_proxy(&self) -> Option<&Setting> {
        let is_suspect =
            matches!(self.fault, Fault::ConnectionRefused | Fault::UnknownHost | Fault::Timeout | Fault::Other(_));
        self.proxy.as_ref().filter(|_| is_suspect)
    }
}

impl fmt::Display for Unreachable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let address = &self.address;
        if let Some(proxy) = self.suspected_proxy() {
            return write!(f, "no answer from {address} through the proxy {}", proxy.value);
        }
        match &self.fault {
            Fault::ConnectionRefused => write!(f, "nothing answers at {address}: connection refused"),
            Fault::UnknownHost => write!(f, "cannot find the host of {address}"),
            Fault::Timeout => write!(f, "{address} gave no answer in time"),
            Fault::NoRoute => write!(f, "there is no way to the machine of {address}"),
            Fault::UnknownAuthority => {
                write!(f, "the certificate of {address} is signed by an authority that is not known here")
            }
            Fault::WrongName => write!(f, "the certificate of {address} is for another name"),
            Fault::Expired => write!(f, "the certificate of {address} is not valid at this time"),
            Fault::PlainHttpPort => write!(f, "{address} does not speak TLS"),
            Fault::NotHttp => write!(f, "{address} does not speak plain HTTP"),
            Fault::Other(text) => write!(f, "no answer from {address}: {text}"),
        }
    }
}
