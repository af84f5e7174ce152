//! Whom this process trusts without TLS: protected mode, and the secret by which the servers of a
//! cluster know each other.
//!
//! A program [`install`]s this once, like its [credentials](super::credentials). Without that, the
//! process believes every hello.
//!
//! ```text
//!  caller                                          server
//!    Hello, with a nonce as its id      ──▶
//!                                       ◀──   Proof: a challenge       if it has a secret
//!    Proof: HMAC as the caller          ──▶
//!                                       ◀──   Proof: HMAC as the server     if that was right
//!                                       ◀──   Hello or Refused
//! ```
//!
//! The secret never crosses the network there. But the connection is not encrypted, so somebody
//! who can read or relay the traffic is kept out only by TLS.

use crate::random::random_u128;
use crate::sync::lock;
use bytes::Bytes;
use ring::hmac;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, OnceLock};

/// Fewest characters of a secret. Whoever has recorded a proof can try guesses at any speed.
const SHORTEST: usize = 32;
const LONGEST: usize = 1024;

/// The secret of a cluster.
#[derive(Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Secret(String);

impl std::fmt::Debug for Secret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Secret")
    }
}

/// The end of a connection that makes a proof. So neither can send the other's back.
#[derive(Clone, Copy)]
pub(super) enum End {
    Caller,
    Server,
}

/// What a proof is about. Each end has drawn a part of it.
pub(super) struct Handshake<'a> {
    pub(super) nonce: u64,
    pub(super) challenge: &'a [u8],
    /// The body of the caller's hello.
    pub(super) hello: &'a [u8],
}

impl Handshake<'_> {
    fn signed_by(&self, end: End) -> Vec<u8> {
        crate::codec::encode(&(end as u8, self.nonce, self.challenge, self.hello)).into()
    }
}

impl Secret {
    /// A new secret.
    pub fn random() -> Secret {
        Secret(format!("{:032x}{:032x}", random_u128(), random_u128()))
    }

    /// The secret in the first line of a file.
    ///
    /// # Errors
    /// What the line should be.
    pub fn parse(file: &[u8]) -> Result<Secret, String> {
        let text = crate::text::decode(file).unwrap_or_default();
        let line = text.trim().lines().next();
        let line = line.unwrap_or_default().trim();
        match (SHORTEST..=LONGEST).contains(&line.len()) {
            true => Ok(Secret(line.to_owned())),
            false => Err(format!(
                "expected a line of text with {SHORTEST} to {LONGEST} characters, such as \
                 `openssl rand -hex 32` prints"
            )),
        }
    }

    /// The secret in a file that a flag names.
    ///
    /// # Errors
    /// The path, and what is wrong with it.
    pub fn read(path: &std::path::Path) -> Result<Secret, String> {
        let file = std::fs::read(path).map_err(|error| error.to_string());
        let secret = file.and_then(|file| Secret::parse(&file));
        secret.map_err(|why| format!("--secret-file {}: {why}", path.display()))
    }

    /// The secret as a line of a file.
    pub fn line(&self) -> String {
        format!("{}\n", self.0)
    }

    fn key(&self) -> hmac::Key {
        hmac::Key::new(hmac::HMAC_SHA256, self.0.as_bytes())
    }

    pub(super) fn prove(&self, end: End, of: &Handshake<'_>) -> Bytes {
        Bytes::copy_from_slice(hmac::sign(&self.key(), &of.signed_by(end)).as_ref())
    }

    pub(super) fn verifies(&self, end: End, of: &Handshake<'_>, proof: &[u8]) -> bool {
        hmac::verify(&self.key(), &of.signed_by(end), proof).is_ok()
    }
}

/// What a process knows of its cluster's secret, and whom it lets in.
#[derive(Debug, Default)]
pub struct Trust {
    is_protected: bool,
    secret: Mutex<Option<Secret>>,
    is_everywhere: AtomicBool,
    has_users: AtomicBool,
}

static INSTALLED: OnceLock<Trust> = OnceLock::new();

/// Sets the trust of this process, before it binds a port or dials. Only the first call counts.
/// `is_protected`: beyond loopback, everybody needs credentials.
pub fn install(is_protected: bool, secret: Option<Secret>) -> &'static Trust {
    INSTALLED.get_or_init(|| Trust {
        is_protected,
        secret: secret.into(),
        ..Trust::default()
    })
}

/// The trust of this process, if it has installed any.
pub fn installed() -> Option<&'static Trust> {
    INSTALLED.get()
}

/// Whether protected mode demands credentials of a peer at this address.
pub fn needs_credentials(peer: IpAddr) -> bool {
    installed().is_some_and(|trust| trust.is_protected) && !peer.to_canonical().is_loopback()
}

/// Whether a server at this address must prove that it is one.
pub(super) fn needs_proof(peer: IpAddr) -> bool {
    let is_guarded =
        |trust: &Trust| trust.is_everywhere() && trust.has_users.load(Ordering::Relaxed);
    needs_credentials(peer) || installed().is_some_and(is_guarded)
}

/// The refusal of a server that has not proved itself.
pub(super) const UNPROVED: &str = "one of two servers lacks the cluster's secret, or has another: \
    give --secret-file the file SECRET from the directory of any server of the cluster";

impl Trust {
    /// The secret, if this process has it.
    pub fn secret(&self) -> Option<Secret> {
        lock(&self.secret).clone()
    }

    /// Takes in the secret that the controllers have, and whether all members have it.
    pub fn set_secret(&self, secret: Secret, is_everywhere: bool) {
        *lock(&self.secret) = Some(secret);
        (self.is_everywhere).fetch_or(is_everywhere, Ordering::Relaxed);
    }

    /// Takes in that this server has left its cluster. The next one may have another secret.
    pub fn leave_cluster(&self) {
        self.is_everywhere.store(false, Ordering::Relaxed);
    }

    /// Whether all members of the cluster are known to have the secret.
    pub fn is_everywhere(&self) -> bool {
        self.is_everywhere.load(Ordering::Relaxed)
    }

    /// Takes in whether the cluster has users. Without any, everybody has all rights.
    pub fn set_has_users(&self, has_users: bool) {
        self.has_users.store(has_users, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "0123456789abcdef0123456789abcdef";

    #[test]
    fn a_file_may_have_what_editors_add() {
        for file in [
            TEXT.to_owned(),
            format!("\u{feff}{TEXT} \r\n"),
            format!("\n{TEXT}\nmore\n"),
        ] {
            assert_eq!(Secret::parse(file.as_bytes()), Ok(Secret(TEXT.into())));
        }
        let marked = format!("\u{feff}{TEXT}\r\n");
        let utf16 = Vec::from_iter(marked.encode_utf16().flat_map(u16::to_le_bytes));
        assert_eq!(Secret::parse(&utf16), Ok(Secret(TEXT.into())));
        for wrong in [&b""[..], &TEXT.as_bytes()[1..], &[0xff; 40]] {
            assert!(Secret::parse(wrong).is_err());
        }
    }

    #[test]
    fn a_proof_holds_for_one_secret_one_end_and_one_handshake() {
        let of = |nonce, challenge, hello| Handshake {
            nonce,
            challenge,
            hello,
        };
        let (secret, own) = (Secret(TEXT.into()), of(1, b"a", b"b"));
        let proof = secret.prove(End::Caller, &own);
        assert!(secret.verifies(End::Caller, &own, &proof));
        assert!(!secret.verifies(End::Server, &own, &proof));
        assert!(!Secret(TEXT.repeat(2)).verifies(End::Caller, &own, &proof));
        for other in [of(2, b"a", b"b"), of(1, b"b", b"b"), of(1, b"ab", b"")] {
            assert!(!secret.verifies(End::Caller, &other, &proof));
        }
    }
}
