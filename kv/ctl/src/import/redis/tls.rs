//! TLS to a source. Its certificate need not be one as the public web has them, if the user names
//! it or its authority.

use crate::args::RedisAccess;
use anyhow::{Context, ensure};
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{self, WebPkiSupportedAlgorithms};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, InconsistentKeys, RootCertStore,
    SignatureScheme,
};
use std::io;
use std::path::Path;
use std::sync::Arc;
use x509_parser::prelude::{FromDer, X509Certificate, X509Version};

type Verdict<T> = Result<T, rustls::Error>;

/// For the flags of a command.
#[allow(
    deprecated,
    reason = "the servers use ring too, which builds with a C compiler alone"
)]
pub(super) fn config(access: &RedisAccess) -> anyhow::Result<Arc<ClientConfig>> {
    let provider = Arc::new(crypto::ring::default_provider());
    let named = access.redis_ca.as_deref().map(certificates).transpose()?;
    let mut roots = RootCertStore::empty();
    let system = || rustls_native_certs::load_native_certs().certs;
    roots.add_parsable_certificates(named.clone().unwrap_or_else(system));
    let verifier = Verifier {
        web: WebPkiServerVerifier::builder_with_provider(roots.into(), provider.clone()).build()?,
        named: named.unwrap_or_default(),
        takes_any_host: access.redis_any_host,
        algorithms: provider.signature_verification_algorithms,
    };
    let config = ClientConfig::builder_with_provider(provider.clone())
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));
    let (Some(cert), Some(key)) = (&access.redis_cert, &access.redis_key) else {
        return Ok(config.with_no_client_auth().into());
    };
    let key = provider
        .key_provider
        .load_private_key(PrivateKeyDer::from_pem_slice(&pem(key)?)?)?;
    let own = CertifiedKey::new(certificates(cert)?, key);
    // Any other error is that about a certificate of version 1, which the source may well take.
    if let Err(error @ rustls::Error::InconsistentKeys(InconsistentKeys::KeyMismatch)) =
        own.keys_match()
    {
        return Err(error.into());
    }
    Ok(config
        .with_client_cert_resolver(Arc::new(SingleCertAndKey::from(own)))
        .into())
}

/// The text of a PEM file, in UTF-8.
fn pem(path: &Path) -> anyhow::Result<Vec<u8>> {
    let file = std::fs::read(path).with_context(|| format!("cannot read {}", path.display()))?;
    Ok(world::text::or_bytes(&file))
}

fn certificates(path: &Path) -> anyhow::Result<Vec<CertificateDer<'static>>> {
    let all = CertificateDer::pem_slice_iter(&pem(path)?).collect::<Result<Vec<_>, _>>();
    let all = all.with_context(|| format!("cannot read {}", path.display()))?;
    ensure!(!all.is_empty(), "{} has none", path.display());
    Ok(all)
}

/// The error of a handshake, with the flag that may help.
pub(super) fn explained(error: io::Error) -> io::Error {
    use CertificateError::{NotValidForName, NotValidForNameContext, Other, UnknownIssuer};
    let advice = match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(rustls::Error::InvalidCertificate(
            NotValidForName | NotValidForNameContext { .. },
        )) => {
            "use a name that it has, give this very certificate as --redis-ca, or add --redis-any-host"
        }
        Some(rustls::Error::InvalidCertificate(UnknownIssuer | Other(_))) => {
            "give this certificate, or its authority, as --redis-ca"
        }
        _ => return error,
    };
    io::Error::new(error.kind(), format!("{error}; {advice}"))
}

#[derive(Debug)]
struct Verifier {
    web: Arc<WebPkiServerVerifier>,
    /// Those of `--redis-ca`.
    named: Vec<CertificateDer<'static>>,
    takes_any_host: bool,
    algorithms: WebPkiSupportedAlgorithms,
}

fn parsed<'a>(certificate: &'a CertificateDer<'_>) -> Option<X509Certificate<'a>> {
    Some(X509Certificate::from_der(certificate).ok()?.1)
}

/// The library takes none of version 1.
fn if_old<'a>(certificate: &'a CertificateDer<'_>) -> Option<X509Certificate<'a>> {
    parsed(certificate).filter(|own| own.version() == X509Version::V1)
}

fn check_time(own: &X509Certificate<'_>, now: UnixTime) -> Verdict<()> {
    let (validity, now) = (own.validity(), now.as_secs() as i64);
    match now {
        _ if now < validity.not_before.timestamp() => Err(CertificateError::NotValidYet.into()),
        _ if now > validity.not_after.timestamp() => Err(CertificateError::Expired.into()),
        _ => Ok(()),
    }
}

impl Verifier {
    fn has_signed(&self, own: &X509Certificate<'_>) -> bool {
        self.named.iter().filter_map(parsed).any(|issuer| {
            let is_root =
                issuer.version() == X509Version::V1 && issuer.issuer() == issuer.subject();
            (issuer.is_ca() || is_root)
                && issuer.subject() == own.issuer()
                && own.verify_signature(Some(issuer.public_key())).is_ok()
        })
    }

    /// Whether one without alternative names has the host as its common name.
    fn is_for(&self, own: &X509Certificate<'_>, host: &ServerName<'_>) -> bool {
        let mut names = own
            .subject()
            .iter_common_name()
            .filter_map(|name| name.as_str().ok());
        self.takes_any_host
            || own
                .subject_alternative_name()
                .is_ok_and(|names| names.is_none())
                && names.any(|name| name.eq_ignore_ascii_case(&host.to_str()))
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Verdict<ServerCertVerified> {
        use CertificateError::{NotValidForName, NotValidForNameContext};
        let verdict = self
            .web
            .verify_server_cert(certificate, intermediates, host, ocsp, now);
        let (Err(error), Some(own), [_, ..]) = (&verdict, parsed(certificate), &self.named[..])
        else {
            return verdict;
        };
        // The library looks at the name last.
        let is_trusted = matches!(
            error,
            rustls::Error::InvalidCertificate(NotValidForName | NotValidForNameContext { .. })
        ) || own.version() == X509Version::V1 && self.has_signed(&own);
        if self.named.iter().any(|named| named[..] == certificate[..])
            || is_trusted && self.is_for(&own, host)
        {
            check_time(&own, now).map(|()| ServerCertVerified::assertion())
        } else if is_trusted && own.version() == X509Version::V1 {
            Err(NotValidForName.into())
        } else {
            verdict
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Verdict<HandshakeSignatureValid> {
        let Some(own) = if_old(certificate) else {
            return self
                .web
                .verify_tls12_signature(message, certificate, signed);
        };
        let key = &own.public_key().subject_public_key.data;
        let schemes = self
            .algorithms
            .mapping
            .iter()
            .filter(|(scheme, _)| *scheme == signed.scheme);
        let mut algorithms = schemes.flat_map(|(_, algorithms)| *algorithms);
        match algorithms.any(|one| {
            one.verify_signature(key, message, signed.signature())
                .is_ok()
        }) {
            true => Ok(HandshakeSignatureValid::assertion()),
            false => Err(CertificateError::BadSignature.into()),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Verdict<HandshakeSignatureValid> {
        let Some(own) = if_old(certificate) else {
            return self
                .web
                .verify_tls13_signature(message, certificate, signed);
        };
        let key = own.public_key().raw.into();
        crypto::verify_tls13_signature_with_raw_key(message, &key, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.web.supported_verify_schemes()
    }
}
