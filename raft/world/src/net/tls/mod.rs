//! TLS for links and ports: certificates from files, which can be read again at any time.
//!
//! A link checks that the server's certificate names the host that it dials. A port asks for a
//! certificate too. Clients may do without, but whoever says in its hello that it is a server is
//! believed only as far as its [`Certificate`] goes.

pub(super) mod certificate;
mod config;
mod expiry;
mod handshake;

pub use certificate::{Certificate, RENEW_COMMAND, group_uri, port_uri};
pub use handshake::{NotAccepted, accept};
pub(super) use handshake::{NotConnected, explain};

use crate::sync::lock;
use config::{Loaded, Texts};
use std::fmt;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

/// Where certificates are. All files are in PEM format.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Files {
    /// The certificates of the authorities that are trusted.
    pub authority: PathBuf,
    /// This end's certificate with its chain, and its private key. A server needs them.
    pub own: Option<(PathBuf, PathBuf)>,
}

/// What happens to peers without TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// They are served, and dialled without it. For the time in which a cluster turns TLS on.
    Prefer,
    /// They are refused.
    Require,
    /// They are refused, and so are clients without a certificate.
    Mutual,
}

/// The certificates of one end. Clones share them.
#[derive(Clone)]
pub struct Tls {
    files: Arc<Files>,
    loaded: Arc<Mutex<Arc<Loaded>>>,
    mode: Mode,
    /// Links expect a name of this end's own certificate, whatever host they dial.
    to_itself: bool,
}

impl Tls {
    /// Reads the files. Blocking. The error names the file.
    pub fn load(files: Files, mode: Mode) -> Result<Tls, String> {
        let loaded = Loaded::new(&files, Texts::read(&files)?, mode)?;
        Ok(Tls {
            files: Arc::new(files),
            loaded: Arc::new(Mutex::new(Arc::new(loaded))),
            mode,
            to_itself: false,
        })
    }

    /// Reads the files again, and returns whether they have changed. New connections use the new
    /// ones. After an error, also one of `check`, the old ones stay in use. Blocking.
    pub fn reload(&self, check: impl FnOnce(&Tls) -> Result<(), String>) -> Result<bool, String> {
        let texts = Texts::read(&self.files)?;
        if texts == self.loaded().texts {
            return Ok(false);
        }
        let loaded = Arc::new(Loaded::new(&self.files, texts, self.mode)?);
        check(&Tls {
            loaded: Arc::new(Mutex::new(loaded.clone())),
            ..self.clone()
        })?;
        *lock(&self.loaded) = loaded;
        Ok(true)
    }

    /// Checks that others will take this end for the server of `group` at `address`.
    pub fn check_server(&self, group: u64, address: &str) -> Result<(), String> {
        let Some((path, _)) = &self.files.own else {
            return Err("a server needs a certificate and its key".to_owned());
        };
        let checked = self.loaded().check_server(group, address);
        checked.map_err(|why| format!("{}: {why}", path.display()))
    }

    /// The same certificates for a health check, which dials its own server on loopback.
    pub fn to_itself(&self) -> Tls {
        Tls {
            to_itself: true,
            ..self.clone()
        }
    }

    /// What happens to peers without TLS.
    pub fn mode(&self) -> Mode {
        self.mode
    }

    /// This end's certificate.
    pub fn certificate(&self) -> Option<Certificate> {
        self.loaded().own.clone()
    }

    /// When this end's certificate expires, or before it an intermediate certificate on which it
    /// depends, in seconds since 1970.
    pub fn chain_ends(&self) -> Option<i64> {
        self.loaded().expiry.chain
    }

    /// When the trusted authority expires on which this end's certificate depends, in seconds since
    /// 1970. If there is no such authority, when the last of the trusted ones does.
    pub fn authority_ends(&self) -> i64 {
        self.loaded().expiry.authority
    }

    fn loaded(&self) -> Arc<Loaded> {
        lock(&self.loaded).clone()
    }
}

impl PartialEq for Tls {
    fn eq(&self, other: &Tls) -> bool {
        (&self.files, self.mode) == (&other.files, other.mode)
    }
}

impl Eq for Tls {}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Tls({:?}, {:?})", self.mode, self.files)
    }
}
