//! What a certificate says about its holder.
//!
//! | in the certificate | its holder is believed to be |
//! |---|---|
//! | host names or IP addresses, and the usage "server auth" | a server on one of these hosts |
//! | also the URI `urn:holdfast:group:2` | a member of group 2 only; 0 is that of the controllers |
//! | also the URI `urn:holdfast:port:7021` | the server at this port only |
//! | anything else | a client |

use crate::net::address::port;
use rustls::CertificateError;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::ParsedCertificate;
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;
use x509_parser::extensions::GeneralName;

/// The command that a link names when the certificate of its peer has expired.
pub const RENEW_COMMAND: &str = "kvctl certs renew";

const GROUP: &str = "urn:holdfast:group:";
const PORT: &str = "urn:holdfast:port:";

/// The URI that limits a certificate to the members of a group.
pub fn group_uri(group: u64) -> String {
    format!("{GROUP}{group}")
}

/// The URI that limits a certificate to the server at a port.
pub fn port_uri(port: u16) -> String {
    format!("{PORT}{port}")
}

/// A certificate. Cheap to clone.
#[derive(Clone, PartialEq, Eq)]
pub struct Certificate(Arc<Fields>);

#[derive(PartialEq, Eq)]
struct Fields {
    der: CertificateDer<'static>,
    name: String,
    hosts: Vec<String>,
    uris: Vec<String>,
    may_serve: bool,
    ends: i64,
}

impl Certificate {
    /// The first certificate in a text in PEM format.
    pub fn from_pem(text: &[u8]) -> Result<Certificate, String> {
        let der = CertificateDer::from_pem_slice(text);
        Certificate::from_der(&der.map_err(|_| "expected a certificate in PEM format")?)
    }

    pub(in crate::net) fn from_der(der: &CertificateDer<'_>) -> Result<Certificate, String> {
        let bad = |error: &dyn fmt::Display| format!("not a certificate: {error}");
        let (_, parsed) = x509_parser::parse_x509_certificate(der).map_err(|e| bad(&e))?;
        let names = parsed.subject_alternative_name().map_err(|e| bad(&e))?;
        let usage = parsed.extended_key_usage().map_err(|e| bad(&e))?;
        let (mut hosts, mut uris) = (Vec::new(), Vec::new());
        for name in names.iter().flat_map(|names| &names.value.general_names) {
            match name {
                GeneralName::DNSName(host) => hosts.push(host.to_string()),
                GeneralName::IPAddress(bytes) => hosts.extend(ip(bytes).map(|ip| ip.to_string())),
                GeneralName::URI(uri) => uris.push(uri.to_string()),
                _ => {}
            }
        }
        let name = parsed.subject().iter_common_name().next();
        let name = name.and_then(|name| name.as_str().ok());
        let name = name.or(hosts.first().map(String::as_str));
        Ok(Certificate(Arc::new(Fields {
            der: der.clone().into_owned(),
            name: name.unwrap_or_default().to_owned(),
            hosts,
            uris,
            may_serve: usage.is_some_and(|usage| usage.value.server_auth),
            ends: parsed.validity().not_after.timestamp(),
        })))
    }

    /// Its common name, or else its first host.
    pub fn name(&self) -> &str {
        &self.0.name
    }

    /// Its host names and IP addresses.
    pub fn hosts(&self) -> &[String] {
        &self.0.hosts
    }

    /// Its URIs.
    pub fn uris(&self) -> &[String] {
        &self.0.uris
    }

    /// When it expires, in seconds since 1970.
    pub fn ends(&self) -> i64 {
        self.0.ends
    }

    /// Whether it is that of a server.
    pub fn is_server(&self) -> bool {
        self.0.may_serve && !self.0.hosts.is_empty()
    }

    /// Checks that it is that of a server, of this group, at this address ("host:port").
    pub fn check_server(&self, group: Option<u64>, address: Option<&str>) -> Result<(), String> {
        let name = self.name();
        if !self.is_server() {
            return Err(format!(
                "the certificate {name:?} is a client's: a server's names its host, and has the \
                 extended key usages \"server auth\" and \"client auth\""
            ));
        }
        if let Some(group) = group {
            self.check_limit(GROUP, "group", &group.to_string())?;
        }
        let Some(address) = address else {
            return Ok(());
        };
        let host = server_name(address)?;
        let parsed = ParsedCertificate::try_from(&self.0.der);
        let named = parsed.and_then(|own| rustls::client::verify_server_name(&own, &host));
        if named.is_err() {
            let hosts = self.hosts();
            return Err(format!(
                "the certificate {name:?} is for the hosts {hosts:?}, not for {address:?}"
            ));
        }
        self.check_limit(PORT, "port", &port(address).unwrap_or_default().to_string())
    }

    /// If URIs with this prefix limit the certificate, checks that `claimed` is among them.
    fn check_limit(&self, prefix: &str, what: &str, claimed: &str) -> Result<(), String> {
        let allowed = self
            .uris()
            .iter()
            .filter_map(|uri| uri.strip_prefix(prefix));
        let allowed: Vec<&str> = allowed.collect();
        if allowed.is_empty() || allowed.contains(&claimed) {
            return Ok(());
        }
        Err(format!(
            "the certificate {:?} is for {what} {}, not for {what} {claimed}",
            self.name(),
            allowed.join(" and ").escape_debug()
        ))
    }
}

impl fmt::Debug for Certificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Certificate({:?})", self.name())
    }
}

fn ip(bytes: &[u8]) -> Option<IpAddr> {
    let four = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    four.or(<[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()
}

/// The host of "host:port".
pub(super) fn server_name(address: &str) -> Result<ServerName<'static>, String> {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let host = host.trim_start_matches('[').trim_end_matches(']');
    let name = ServerName::try_from(host.to_owned());
    name.map_err(|_| format!("{host:?} is no name that a certificate can have"))
}

/// Ends the sentence "the certificate …".
pub(super) fn fault(why: &CertificateError) -> String {
    use CertificateError::*;
    match why {
        Expired | ExpiredContext { .. } => {
            format!(
                "has expired: `{RENEW_COMMAND}` makes a new one. In a chain, an \
                 intermediate certificate may be the one that has expired"
            )
        }
        NotValidYet | NotValidYetContext { .. } => "is not valid yet: compare the clocks".into(),
        UnknownIssuer | BadSignature => {
            "is of another authority than those in --tls-ca, or its file lacks an intermediate \
             certificate"
                .into()
        }
        NotValidForNameContext { expected, .. } => {
            format!("does not name the host {}", expected.to_str())
        }
        InvalidPurpose | InvalidPurposeContext { .. } => {
            "lacks a usage: clients need \"client auth\", and servers also \"server auth\"".into()
        }
        other => format!("is not valid: {other}"),
    }
}
