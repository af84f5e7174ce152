//! When peers stop accepting a chain of certificates.
//!
//! The files do not tell that at a glance: a chain may have certificates that no path needs, and
//! most of the trusted authorities may have nothing to do with it. So the verifier that peers use
//! is asked, for one authority at a time.

use super::certificate::Certificate;
use rustls::RootCertStore;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use std::sync::Arc;
use std::time::Duration;

/// Times in seconds since 1970.
#[derive(Clone, Copy)]
pub(super) struct Expiry {
    /// The earliest end on the path from this end's certificate to its authority, without the
    /// authority's own. `None` without a certificate.
    pub(super) chain: Option<i64>,
    /// The end of that authority. Unlike rustls, OpenSSL refuses a chain from then on.
    pub(super) authority: i64,
}

impl Expiry {
    /// That of the path which lasts longest. Without any path, that of the earliest certificate in
    /// the chain and of the latest authority.
    pub(super) fn of(
        chain: &[CertificateDer<'static>],
        authorities: &[CertificateDer<'static>],
        provider: &Arc<CryptoProvider>,
    ) -> Expiry {
        let paths = authorities.iter().filter_map(|authority| {
            Some(Expiry {
                chain: Some(last_accepted(chain, authority, provider)?),
                authority: end(authority)?,
            })
        });
        let best = paths.max_by_key(|path| (path.chain.min(Some(path.authority)), path.authority));
        best.unwrap_or_else(|| Expiry {
            chain: chain.iter().filter_map(end).min(),
            authority: authorities.iter().filter_map(end).max().unwrap_or(0),
        })
    }
}

fn end(certificate: &CertificateDer<'_>) -> Option<i64> {
    Some(Certificate::from_der(certificate).ok()?.ends())
}

/// The last second in which a peer that trusts only `authority` accepts the chain.
fn last_accepted(
    chain: &[CertificateDer<'static>],
    authority: &CertificateDer<'static>,
    provider: &Arc<CryptoProvider>,
) -> Option<i64> {
    let (own, others) = chain.split_first()?;
    let mut roots = RootCertStore::empty();
    roots.add(authority.clone()).ok()?;
    let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider.clone());
    let verifier = verifier.build().ok()?;
    let is_accepted = |second: &i64| {
        let time = Duration::from_secs(u64::try_from(*second).unwrap_or(0));
        let verified = verifier.verify_client_cert(own, others, UnixTime::since_unix_epoch(time));
        verified.is_ok()
    };
    chain.iter().filter_map(end).filter(is_accepted).max()
}
