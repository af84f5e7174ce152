//! The password, the secret and the certificate of a machine.

use super::flags::{PASSWORD, Start};
use bytes::Bytes;
use ctrler::access::password::digest;
use ctrler::access::secret::{self, ClusterSecret};
use kv_ctl::certs::{Authority, DAYS, Holder, Validity};
use kv_ctl::login;
use kv_supervisor::Program;
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;
use std::sync::Mutex;
use std::time::Duration;
use tracing::warn;
use world::clock::{now, sleep};
use world::disk::Disk;
use world::net::credentials::{self, Login};
use world::net::tls::{Files, Mode, Tls};
use world::net::trust::{self, Secret, Trust};
use world::sync::lock;

/// The name of the machine's certificate and key, in its data directory.
const CERTIFICATE: &str = "machine";
/// The time between two looks at the files.
const LOOK: Duration = Duration::from_secs(5);
/// The time between two renewals of the machine's certificate.
const RENEWAL: Duration = Duration::from_secs(24 * 3600);

/// The password of `--password-file`, or else of the variable.
pub fn password(flags: &Start) -> Result<Option<Bytes>, String> {
    let variable = std::env::var_os(PASSWORD).filter(|text| !text.is_empty());
    match (&flags.password_file, variable) {
        (Some(path), _) => login::password_in(path).map(Some),
        (None, Some(text)) => {
            (login::password(text.as_bytes()).map(Some)).map_err(|why| format!("{PASSWORD}: {why}"))
        }
        (None, None) => Ok(None),
    }
}

/// Why a start with these flags would leave the machine open to strangers.
pub fn refusal(flags: &Start, has_password: bool, is_loopback: bool) -> Option<String> {
    let has_tls = flags.certs.is_some() || flags.tls_ca.is_some();
    let lacks = match (flags.join.is_some(), has_tls, has_password) {
        (_, false, _) if flags.tls_mode.is_some() => {
            return Some("--tls-mode needs --certs or --tls-ca".to_owned());
        }
        _ if flags.insecure => return None,
        (true, false, _) => {
            "--join needs TLS and a password. Run `holdfast certs init` once, copy the directory \
             certs to every machine, and pass --certs certs and --password-file FILE"
        }
        (true, true, false) => {
            "--join needs a password: pass --password-file, or HOLDFAST_PASSWORD"
        }
        (false, _, false) if !is_loopback => {
            "Holdfast listens beyond loopback, and so needs a password: set HOLDFAST_PASSWORD, or \
             pass --password-file"
        }
        _ => return None,
    };
    Some(format!(
        "{lacks}. On a network that you trust, --insecure or HOLDFAST_INSECURE=true starts without"
    ))
}

/// What the supervisor and its servers show to others.
pub struct Credentials {
    data: Disk,
    trust: &'static Trust,
    /// The files of the authority, of the machine's certificate, and of its key.
    pub tls_files: Option<[PathBuf; 3]>,
    tls: Option<Tls>,
    /// With `--certs`: the directory of the authority, and the hosts of the certificate.
    issuer: Option<(PathBuf, Mutex<BTreeSet<String>>)>,
}

impl Credentials {
    /// Makes what is missing. From now on this process acts as a server. With `--certs`, its
    /// certificate names `hosts`.
    pub fn install(
        flags: &Start,
        data: Disk,
        password: Option<&Bytes>,
        hosts: BTreeSet<String>,
    ) -> Result<Credentials, String> {
        let absolute = |path: &PathBuf| std::path::absolute(path).unwrap_or(path.clone());
        let issued = flags.certs.as_ref().map(|certs| {
            let own = |kind| data.path(&format!("{CERTIFICATE}.{kind}"));
            [certs.join("ca.crt"), own("crt"), own("key")]
        });
        let given = || {
            Some([
                flags.tls_ca.clone()?,
                flags.tls_cert.clone()?,
                flags.tls_key.clone()?,
            ])
        };
        let mut own = Credentials {
            data,
            trust: trust::install(false, None),
            tls_files: issued
                .or_else(given)
                .map(|files| files.each_ref().map(absolute)),
            tls: None,
            issuer: flags.certs.clone().map(|certs| (certs, Mutex::new(hosts))),
        };
        own.issue()?;
        if let Some([authority, certificate, key]) = own.tls_files.clone() {
            let files = Files {
                authority,
                own: Some((certificate, key)),
            };
            own.tls = Some(Tls::load(files, flags.tls_mode.unwrap_or(Mode::Require))?);
        }
        credentials::install(credentials::Credentials {
            tls: own.tls.clone(),
            login: Login::Server,
        });
        let kept = ClusterSecret::load(&own.data).map_err(|error| error.to_string())?;
        let proposed = |secret| ClusterSecret {
            secret,
            is_everywhere: false,
        };
        let given = match (&flags.secret_file, &flags.join, password) {
            (Some(path), ..) => Some(proposed(Secret::read(path)?)),
            _ if own.tls.is_some() => kept,
            (None, None, _) => kept.or_else(|| Some(proposed(Secret::random()))),
            // Several machines without TLS have only the password in common. An earlier start may
            // have had a wrong one.
            (None, Some(_), Some(password)) => {
                let derived = digest(&[b"cluster secret ", &password[..]].concat());
                let derived = Secret::parse(derived.as_bytes()).ok().map(proposed);
                kept.filter(|kept| kept.is_everywhere).or(derived)
            }
            (None, Some(_), None) => kept,
        };
        let secret = own.clusters_secret().or(given);
        secret.map(|secret| own.adopt(secret)).transpose()?;
        Ok(own)
    }

    /// The file with the secret. It exists once the secret is known.
    pub fn secret_file(&self) -> PathBuf {
        self.data.path(secret::FILE)
    }

    /// The flags that give a server these credentials.
    pub fn flags(&self) -> Vec<OsString> {
        let secret = self
            .trust
            .secret()
            .map(|_| ("--secret-file", self.secret_file()));
        let files = self.tls_files.clone().into_iter().flatten();
        let files = ["--tls-ca", "--tls-cert", "--tls-key"]
            .into_iter()
            .zip(files);
        let mut flags = Vec::from_iter(
            files
                .chain(secret)
                .flat_map(|it| [it.0.into(), it.1.into()]),
        );
        flags.extend(self.tls.as_ref().and_then(|tls| match tls.mode() {
            Mode::Prefer => Some("--tls-mode=prefer".into()),
            Mode::Mutual => Some("--tls-mode=mutual".into()),
            Mode::Require => None,
        }));
        flags
    }

    /// With `--certs`, lets the machine's certificate name this host too.
    pub fn add_host(&self, host: &str) -> Result<(), String> {
        match &self.issuer {
            Some((_, hosts)) if lock(hosts).insert(host.to_owned()) => self.issue(),
            _ => Ok(()),
        }
    }

    /// Follows the cluster's secret and the files of TLS, and renews the machine's certificate.
    pub async fn follow(&self) -> Infallible {
        let mut renewed = now();
        loop {
            sleep(LOOK).await;
            if let Some(secret) = self.clusters_secret() {
                // The next look tries again.
                let _ = self.adopt(secret);
            }
            if renewed.elapsed() >= RENEWAL {
                renewed = now();
                (self.issue()).unwrap_or_else(|why| warn!("the certificate is not renewed: {why}"));
            }
            self.reload();
        }
    }

    /// The servers report files that cannot be used.
    fn reload(&self) {
        let _ = self.tls.as_ref().map(|tls| tls.reload(|_| Ok(())));
    }

    fn issue(&self) -> Result<(), String> {
        let Some((certs, hosts)) = &self.issuer else {
            return Ok(());
        };
        if !Authority::exists(certs) {
            return Err(format!(
                "--certs {}: no ca.crt is there. Run `holdfast certs init` once, and copy the \
                 directory to every machine",
                certs.display()
            ));
        }
        let hosts = Vec::from_iter(
            lock(hosts)
                .iter()
                .map(|it| it.trim_matches(['[', ']']).into()),
        );
        let (holder, validity) = (Holder::server(None, &[], &hosts), Validity::days(DAYS));
        let authority = Authority::open(certs)?.writing_to(self.data.path(""));
        authority.reissue(CERTIFICATE, &holder, validity)?;
        self.reload();
        Ok(())
    }

    /// The secret that the machine's servers have from the controllers.
    fn clusters_secret(&self) -> Option<ClusterSecret> {
        let of =
            |program: Program| ClusterSecret::load(&Disk::overlay(self.data.path(program.name())));
        Program::ALL
            .into_iter()
            .find_map(|it| of(it).ok().flatten())
    }

    fn adopt(&self, found: ClusterSecret) -> Result<(), String> {
        found.save(&self.data).map_err(|error| error.to_string())?;
        self.trust.set_secret(found.secret, false);
        Ok(())
    }
}
