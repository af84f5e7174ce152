//! Turns the files of one end into the settings of rustls.

use super::certificate::{Certificate, fault, server_name};
use super::expiry::Expiry;
use super::{Files, Mode};
use rustls::client::danger::ServerCertVerifier;
use rustls::client::{Resumption, WebPkiServerVerifier};
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::{CipherSuite, ClientConfig, RootCertStore, ServerConfig};
use std::fs::File;
use std::io::Read;
use std::path::Path;
use std::sync::Arc;

/// Longest file that is read, in bytes.
const MAX_FILE: u64 = 4 << 20;

/// The contents of the [`Files`].
#[derive(PartialEq, Eq)]
pub(super) struct Texts {
    authority: Vec<u8>,
    own: Option<(Vec<u8>, Vec<u8>)>,
}

impl Texts {
    pub(super) fn read(files: &Files) -> Result<Texts, String> {
        Ok(Texts {
            authority: read(&files.authority)?,
            own: match &files.own {
                Some((chain, key)) => Some((read(chain)?, read(key)?)),
                None => None,
            },
        })
    }
}

fn read(path: &Path) -> Result<Vec<u8>, String> {
    let mut text = Vec::new();
    let read = File::open(path).and_then(|file| file.take(MAX_FILE).read_to_end(&mut text));
    read.map_err(at(path))?;
    Ok(crate::text::or_bytes(&text))
}

fn at<E: std::fmt::Display>(path: &Path) -> impl Fn(E) -> String {
    move |error| format!("{}: {error}", path.display())
}

fn certificates(path: &Path, text: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    match CertificateDer::pem_slice_iter(text).collect::<Result<Vec<_>, _>>() {
        Ok(found) if !found.is_empty() => Ok(found),
        _ => Err(at(path)(
            "expected certificates in PEM format, which begin with -----BEGIN CERTIFICATE-----",
        )),
    }
}

/// AES-128 first: the fastest cipher where the processor knows AES.
#[allow(
    deprecated,
    reason = "ring has no post-quantum key exchange, but builds in seconds with a C compiler"
)]
fn provider() -> Arc<CryptoProvider> {
    let mut provider = ring::default_provider();
    let suites = &mut provider.cipher_suites;
    suites.sort_by_key(|suite| suite.suite() != CipherSuite::TLS13_AES_128_GCM_SHA256);
    Arc::new(provider)
}

/// One reading of the files.
pub(super) struct Loaded {
    pub(super) texts: Texts,
    pub(super) client: Arc<ClientConfig>,
    /// `None` without a certificate of its own.
    pub(super) server: Option<Arc<ServerConfig>>,
    pub(super) own: Option<Certificate>,
    pub(super) expiry: Expiry,
    chain: Vec<CertificateDer<'static>>,
    of_servers: Arc<WebPkiServerVerifier>,
    of_clients: Arc<dyn ClientCertVerifier>,
}

impl Loaded {
    pub(super) fn new(files: &Files, texts: Texts, mode: Mode) -> Result<Loaded, String> {
        let (provider, ca) = (provider(), &files.authority);
        let authorities = certificates(ca, &texts.authority)?;
        let mut roots = RootCertStore::empty();
        for root in &authorities {
            Certificate::from_der(root).map_err(at(ca))?;
            roots.add(root.clone()).map_err(at(ca))?;
        }
        let roots = Arc::new(roots);
        let of_servers =
            WebPkiServerVerifier::builder_with_provider(roots.clone(), provider.clone());
        let of_servers = of_servers.build().map_err(at(ca))?;
        let mut of_clients = WebPkiClientVerifier::builder_with_provider(roots, provider.clone());
        if mode != Mode::Mutual {
            of_clients = of_clients.allow_unauthenticated();
        }
        let of_clients = of_clients.build().map_err(at(ca))?;

        let client = ClientConfig::builder_with_provider(provider.clone());
        let client = client.with_safe_default_protocol_versions();
        let client = client.map_err(at(ca))?;
        let client = client.with_webpki_verifier(of_servers.clone());
        let (mut client, server, own, chain) = match files.own.as_ref().zip(texts.own.as_ref()) {
            None => (client.with_no_client_auth(), None, None, Vec::new()),
            Some(((path, key_path), (text, key))) => {
                let chain = certificates(path, text)?;
                let own = Certificate::from_der(&chain[0]).map_err(at(path))?;
                let key = PrivateKeyDer::from_pem_slice(key).map_err(|_| {
                    at(key_path)("expected a private key in PEM format, without a passphrase")
                })?;
                let unfit = |error| match error {
                    rustls::Error::InconsistentKeys(_) => at(key_path)(format!(
                        "this is not the key of {}, which must begin with the key's certificate",
                        path.display()
                    )),
                    rustls::Error::InvalidCertificate(why) => at(path)(format!(
                        "expected a certificate of X.509 version 3, with extensions: {why}"
                    )),
                    error => at(key_path)(error.to_string()),
                };
                let client = client.with_client_auth_cert(chain.clone(), key.clone_key());
                let server = ServerConfig::builder_with_provider(provider.clone());
                let server = server.with_safe_default_protocol_versions();
                let server = server.map_err(at(ca))?;
                let server = server.with_client_cert_verifier(of_clients.clone());
                let mut server = server.with_single_cert(chain.clone(), key).map_err(unfit)?;
                // A resumed session would skip the check of a certificate that has expired since.
                server.send_tls13_tickets = 0;
                server.session_storage = Arc::new(NoServerSessionStorage {});
                let server = Some(Arc::new(server));
                (client.map_err(unfit)?, server, Some(own), chain)
            }
        };
        client.resumption = Resumption::disabled();
        Ok(Loaded {
            texts,
            client: Arc::new(client),
            server,
            own,
            expiry: Expiry::of(&chain, &authorities, &provider),
            chain,
            of_servers,
            of_clients,
        })
    }

    /// Judges this end's certificate as its peers will, in both directions.
    pub(super) fn check_server(&self, group: u64, address: &str) -> Result<(), String> {
        let (Some(own), Some((first, rest))) = (&self.own, self.chain.split_first()) else {
            return Err("a server needs a certificate".to_owned());
        };
        own.check_server(Some(group), Some(address))?;
        let (name, now) = (server_name(address)?, UnixTime::now());
        let served = self
            .of_servers
            .verify_server_cert(first, rest, &name, &[], now);
        let dialled = served.and_then(|_| self.of_clients.verify_client_cert(first, rest, now));
        match dialled {
            Ok(_) => Ok(()),
            Err(rustls::Error::InvalidCertificate(why)) => {
                Err(format!("the certificate {}", fault(&why)))
            }
            Err(error) => Err(error.to_string()),
        }
    }
}
