//! What the two ends of a connection prove to each other.
//!
//! A program [`install`]s its [`Credentials`] once. They hold for all its ports, and for all its
//! links whose hello has none of its own.

use super::WayBack;
use super::tls::{Certificate, Tls};
use crate::sync::lock;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::net::SocketAddr;
use std::sync::{Mutex, OnceLock};

/// Begins the reason of every refusal that is about TLS or a login.
pub const DENIED: &str = "access denied: ";

/// What this end has to show.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Credentials {
    /// `None`: connections are in plain text.
    pub tls: Option<Tls>,
    /// For whom it acts.
    pub login: Login,
}

/// For whom the sender of a hello acts. The order of the variants is the wire format.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Login {
    /// It does not say.
    #[default]
    Nobody,
    /// For the servers of the cluster. With TLS, its certificate must be a server's.
    Server,
    /// For a user.
    User {
        /// The user's name.
        name: String,
        /// The password. A server drops it once it is checked.
        password: Bytes,
    },
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Login::Nobody => f.write_str("Nobody"),
            Login::Server => f.write_str("Server"),
            Login::User { name, .. } => write!(f, "User({name:?})"),
        }
    }
}

/// What a server has found out about the sender of a hello. None of it comes from the hello.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Origin {
    /// Where the connection comes from.
    pub address: Option<SocketAddr>,
    /// The connection has TLS.
    pub encrypted: bool,
    /// The certificate that the sender has proved to be its own.
    pub certificate: Option<Certificate>,
    /// The sender has proved that it has the cluster's [secret](super::trust).
    pub has_secret: bool,
    /// What [`Service::log_in`](super::Service::log_in) has returned.
    pub ticket: Option<u128>,
    /// Its connection.
    pub way_back: WayBack,
}

impl Origin {
    /// Whether a sender that says it is a server may pass for one. A certificate is checked when
    /// its hello arrives.
    pub(super) fn is_proof_enough(&self) -> bool {
        self.has_secret
            || self.certificate.is_some()
            || (self.address).is_none_or(|from| !super::trust::needs_proof(from.ip()))
    }
}

static INSTALLED: OnceLock<Credentials> = OnceLock::new();
static RENEWED: Mutex<Option<Login>> = Mutex::new(None);

/// Sets the credentials of this process, before it binds a port or dials. Only the first call
/// counts.
pub fn install(credentials: Credentials) {
    let _ = INSTALLED.set(credentials);
}

/// Replaces the login of this process for its further connections.
pub fn renew(login: Login) {
    *lock(&RENEWED) = Some(login);
}

/// The certificates of this process.
pub fn installed_tls() -> Option<&'static Tls> {
    INSTALLED.get()?.tls.as_ref()
}

impl Credentials {
    /// These, and those of the process for what they leave open.
    pub(super) fn or_installed(mut self) -> Credentials {
        if let Some(installed) = INSTALLED.get() {
            self.tls = self.tls.or_else(|| installed.tls.clone());
            if self.login == Login::Nobody {
                self.login = (lock(&RENEWED).as_ref().unwrap_or(&installed.login)).clone();
            }
        }
        self
    }
}
