//! `up --secure`: an authority, certificates and a first user, all in the cluster's directory.

use ctrler::access::password::hash;
use ctrler::access::secret;
use ctrler_client::Client;
use ctrler_client::users::{Grant, Right, User, Users};
use kv_ctl::certs::{AUTHORITY_DAYS, Authority, DAYS, Holder, Validity};
use kv_ctl::plan::Server;
use kv_ctl::users::generated;
use std::path::{Path, PathBuf};
use std::time::Duration;
use world::disk::Disk;
use world::net::credentials::{Credentials, Login, install};
use world::net::tls::{Files, Mode, Tls};
use world::net::trust::{self, Secret};

/// The user that is added to a cluster without any.
const ADMIN: &str = "admin";
/// A certificate that ends within so many days is renewed at a start.
const RENEW_DAYS: u32 = 90;

/// The files of a cluster with TLS.
#[derive(Clone)]
pub struct Secure {
    certs: PathBuf,
    password: PathBuf,
    /// `--secure` was given at this start.
    is_asked: bool,
}

/// Gives this process and the servers the secret in `dir`, which is made if it is absent.
pub fn share_secret(dir: &Disk, servers: &mut [Server]) -> Result<(), String> {
    let failed = |error: std::io::Error| error.to_string();
    if !dir.exists(secret::FILE).map_err(failed)? {
        let line = Secret::random().line();
        (dir.write_atomic(secret::FILE, line.as_bytes())).map_err(failed)?;
    }
    let path = std::path::absolute(dir.path(secret::FILE)).map_err(failed)?;
    trust::install(false, Some(Secret::read(&path)?));
    for server in servers {
        (server.args).push(format!("--secret-file={}", path.display()));
    }
    Ok(())
}

/// Lets this process act as a server of the cluster in `data`. If that has TLS or is to get it,
/// makes the certificates that are missing, and adds them to the flags of the servers.
pub fn prepare(
    data: &Path,
    is_asked: bool,
    servers: &mut [Server],
) -> Result<Option<Secure>, String> {
    let data = std::path::absolute(data).map_err(|error| error.to_string())?;
    let secure = Secure {
        certs: data.join("certs"),
        password: data.join(format!("{ADMIN}.password")),
        is_asked,
    };
    let secure = (is_asked || Authority::exists(&secure.certs)).then_some(secure);
    let tls = secure.as_ref().map(|secure| secure.certify(servers));
    install(Credentials {
        tls: tls.transpose()?,
        login: Login::Server,
    });
    Ok(secure)
}

impl Secure {
    /// Returns the certificates of this process.
    fn certify(&self, servers: &mut [Server]) -> Result<Tls, String> {
        let authority = match Authority::exists(&self.certs) {
            true => Authority::open(&self.certs)?,
            false => Authority::create(&self.certs, Validity::days(AUTHORITY_DAYS))?,
        };
        let issued = authority.names()?;
        let ensure = |name: &String, holder: Holder| {
            let soon = Validity::days(RENEW_DAYS).until as i64;
            if !issued.contains(name) {
                authority.issue(name, &holder, Validity::days(DAYS))?;
            } else if authority.certificate(name)?.ends() < soon {
                authority.renew(std::slice::from_ref(name), Validity::days(DAYS))?;
            }
            let file = |kind| self.certs.join(format!("{name}.{kind}"));
            Ok::<_, String>((file("crt"), file("key")))
        };
        let (ca, localhost) = (self.certs.join("ca.crt"), ["localhost".to_owned()]);
        for server in servers {
            let group = Some(server.group).filter(|group| *group != raft::identity::SPARE);
            let address = std::slice::from_ref(&server.address);
            let holder = Holder::server(group, address, &localhost);
            let (certificate, key) = ensure(&server.name, holder)?;
            let flags = [("ca", &ca), ("cert", &certificate), ("key", &key)];
            let flag = |(name, path): (&str, &PathBuf)| format!("--tls-{name}={}", path.display());
            server.args.extend(flags.map(flag));
        }
        let own = ensure(&"up".to_owned(), Holder::server(None, &[], &localhost))?;
        let files = Files {
            authority: ca,
            own: Some(own),
        };
        Tls::load(files, Mode::Require)
    }

    /// Adds the first user, unless the operator has removed all since the first start.
    pub async fn add_admin(&self, client: &Client, deadline: Duration) -> Result<(), String> {
        let add = |users: &mut Users| {
            if users.by_name.is_empty() && (self.is_asked || users.change == 0) {
                let hash = hash(&generated(&self.password)?)?;
                let admin = User::new(Some(hash), [Grant::new(Right::Admin, "")]);
                users.by_name.insert(ADMIN.to_owned(), admin);
            }
            Ok(())
        };
        let changed = client.change_users(add, deadline).await;
        changed.map(drop).map_err(|error| error.to_string())
    }

    /// The lines for a shell with which kvctl and redis-cli log in.
    pub fn exports(&self) -> String {
        let (ca, password) = (quoted(&self.certs.join("ca.crt")), quoted(&self.password));
        format!(
            "  export KV_TLS_CA={ca}\n  export KV_USER={ADMIN} KV_PASSWORD_FILE={password}\n  \
             export REDISCLI_AUTH=\"$(cat \"$KV_PASSWORD_FILE\")\"\n"
        )
    }

    /// The flags of redis-cli, after [`Secure::exports`].
    pub const REDIS_CLI: &str = " --tls --cacert \"$KV_TLS_CA\" --user admin";
}

/// A path as one word of a shell.
pub fn quoted(path: &Path) -> String {
    let text = path.display().to_string();
    match text
        .chars()
        .all(|c| c.is_alphanumeric() || "/._-".contains(c))
    {
        true => text,
        false => format!("'{}'", text.replace('\'', "'\\''")),
    }
}
