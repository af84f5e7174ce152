//! The flags that say whom a server trusts, and the starts that are refused for safety.

use super::secret::{self, ClusterSecret};
use super::{Caller, Guard};
use clap::Args;
use clap::builder::BoolishValueParser;
use clap::error::ErrorKind;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use tracing::warn;
use world::disk::Disk;
use world::net::tls::{Mode, Tls};
use world::net::trust::{self, Secret};

/// The flags of a server. `CTRLER`: their variables are those of a controller.
#[derive(Args, Clone, Debug, Default)]
pub struct AccessFlags<const CTRLER: bool> {
    /// File with the secret by which the cluster's servers know each other without TLS; read only
    /// until the directory has its own copy
    #[arg(long, env = if CTRLER { "CTRLER_SECRET_FILE" } else { "KV_SECRET_FILE" })]
    #[arg(help_heading = "Access", value_name = "FILE")]
    secret_file: Option<PathBuf>,
    /// Let clients and servers in from beyond loopback without credentials, as from loopback
    #[arg(long, env = if CTRLER { "CTRLER_INSECURE" } else { "KV_INSECURE" })]
    #[arg(help_heading = "Access", value_parser = BoolishValueParser::new())]
    insecure: bool,
}

/// What decides whether a server may start without `--insecure`.
#[derive(Clone, Copy, Default)]
struct Start {
    has_remote_peers: bool,
    has_open_ports: bool,
    /// The server's directory was last used by 0.5.0, or by an earlier release.
    is_upgraded: bool,
    /// That directory lets clients in who do not log in.
    lacks_users: bool,
    has_secret: bool,
    tls: Option<Mode>,
}

const UPGRADE: &str = "Pass --insecure to go on as before, and see \"Upgrading from 0.5.0\" in \
                       kv/docs/upgrades.md";

impl Start {
    /// Why it would shut out the other servers or today's clients.
    fn refusal(self) -> Option<String> {
        let needs_secret = self.has_remote_peers && self.tls.is_none_or(|tls| tls == Mode::Prefer);
        let is_open = self.has_remote_peers || self.has_open_ports;
        if self.is_upgraded && self.lacks_users && is_open && self.tls != Some(Mode::Mutual) {
            Some(format!(
                "this cluster serves clients that do not log in, and from 0.6.0 on those are \
                 refused beyond loopback. {UPGRADE}"
            ))
        } else if self.is_upgraded && needs_secret {
            Some(format!(
                "servers of 0.5.0 cannot prove themselves without TLS, and from 0.6.0 on those \
                 beyond loopback must. {UPGRADE}"
            ))
        } else {
            (needs_secret && !self.has_secret).then(|| {
                "servers beyond loopback must prove that they belong to the cluster. Give all of \
                 them the same --secret-file (`openssl rand -hex 32` makes one), or TLS (`kvctl \
                 certs --help`). On a network that you trust, --insecure lets everybody in"
                    .to_owned()
            })
        }
    }
}

/// Whether a peer may be on another machine. An address of all interfaces leads to this one.
fn is_remote(peer: &str) -> bool {
    !startup::names_loopback(peer) && startup::wildcard_hint(peer).is_none()
}

/// Takes all permissions for a server's data from other accounts: 0.5.0 has left them some. The
/// directory itself stays as it is, since it may be a mounted volume, or serve others too.
fn close_data(disk: &Disk) -> io::Result<()> {
    const NAMES: [&str; 5] = [
        raft::identity::FILE,
        "CURRENT",
        "USERS",
        secret::FILE,
        "log",
    ];
    const OTHERS: u32 = 0o077;
    let is_data = |name: &String| NAMES.contains(&name.as_str()) || name.starts_with("state-");
    for path in disk
        .list("")?
        .into_iter()
        .filter(is_data)
        .map(|name| disk.path(&name))
    {
        let closed = fs::metadata(&path).and_then(|found| match found.permissions().mode() {
            mode if mode & OTHERS == 0 => Ok(()),
            mode => fs::set_permissions(&path, Permissions::from_mode(mode & !OTHERS)),
        });
        if let Err(error) = closed {
            warn!(%error, "other accounts may be able to read {}", path.display());
        }
    }
    Ok(())
}

/// Ends the process as wrong flags do.
fn refuse(why: &str) -> ! {
    clap::Error::raw(ErrorKind::ValueValidation, format!("{why}\n")).exit()
}

impl<const CTRLER: bool> AccessFlags<CTRLER> {
    /// Reads the secret. From now on all ports and links of this process use it.
    pub fn install(&self, data: &Path, tls: Option<&Tls>) {
        // There everybody has shown a certificate.
        let is_protected = !self.insecure && tls.is_none_or(|tls| tls.mode() != Mode::Mutual);
        // A health check may run under an account that cannot read the directory.
        match ClusterSecret::load(&Disk::overlay(data)).ok().flatten() {
            Some(own) => {
                trust::install(is_protected, None).set_secret(own.secret, own.is_everywhere);
            }
            None => {
                let given = self.secret_file.as_deref().map(Secret::read).transpose();
                trust::install(is_protected, given.unwrap_or_else(|why| refuse(&why)));
            }
        }
    }

    /// Opens the data directory of a server that knows these `peers`, itself and the controllers
    /// included, and listens on these addresses. Exits with 2, and changes nothing, if protected
    /// mode would shut out its peers, or the clients of a cluster that is being upgraded.
    ///
    /// # Errors
    /// The disk fails.
    pub async fn open<'a>(
        &self,
        data: &Path,
        tls: Option<Mode>,
        mut peers: impl Iterator<Item = &'a String>,
        mut listens: impl Iterator<Item = &'a String>,
    ) -> Result<Disk, String> {
        let found = Disk::overlay(data);
        let exists = |name| found.exists(name).map_err(|error| error.to_string());
        let is_marked = exists(secret::FILE)?;
        let is_upgraded = !is_marked && exists(raft::identity::FILE)?;
        let start = Start {
            has_remote_peers: peers.any(|peer| is_remote(peer)),
            has_open_ports: listens.any(|listen| !startup::is_loopback(listen)),
            is_upgraded,
            lacks_users: is_upgraded
                && (Guard::open(found.clone(), true)
                    .await?
                    .rights(Caller::Anonymous))
                .is_ok(),
            has_secret: trust::installed().is_some_and(|trust| trust.secret().is_some()),
            tls,
        };
        if let Some(why) = start.refusal().filter(|_| !self.insecure) {
            refuse(&why);
        }
        let disk = Disk::real(data).map_err(|error| error.to_string())?;
        close_data(&disk).map_err(|error| error.to_string())?;
        if !is_marked {
            let marked = disk.open(secret::FILE, world::disk::Open::Create);
            marked.map_err(|error| error.to_string())?;
        }
        Ok(disk)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_start_is_refused_if_it_would_shut_out_peers_or_former_clients() {
        for (words, is_refused) in [
            ("", false),
            ("ports", false),
            ("peers", true),
            ("peers prefer", true),
            ("peers secret", false),
            ("peers require", false),
            ("upgraded userless", false),
            ("upgraded userless ports", true),
            ("upgraded userless peers require", true),
            ("upgraded userless peers mutual", false),
            ("upgraded ports", false),
            ("upgraded peers secret", true),
            ("upgraded peers require", false),
        ] {
            let has = |word| words.contains(word);
            let modes = [
                ("prefer", Mode::Prefer),
                ("require", Mode::Require),
                ("mutual", Mode::Mutual),
            ];
            let start = Start {
                has_remote_peers: has("peers"),
                has_open_ports: has("ports"),
                is_upgraded: has("upgraded"),
                lacks_users: has("userless"),
                has_secret: has("secret"),
                tls: modes.iter().find(|mode| has(mode.0)).map(|mode| mode.1),
            };
            assert_eq!(start.refusal().is_some(), is_refused, "{words}");
        }
    }
}
