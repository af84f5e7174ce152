//! The flags with which kvctl proves who it is, and where it reads passwords.

use super::{Failure, exit};
use bytes::Bytes;
use clap::Args;
use ctrler::access::LACKS_RIGHT;
use std::io::Read;
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use world::net::credentials::{Credentials, DENIED, Login, install, renew};
use world::net::tls::{Files, Mode, Tls};
use world::net::trust::{self, Secret};

/// Longest password, in bytes.
const MAX_PASSWORD: usize = 1024;
/// Time between two checks of the files of certificates and of the password.
const RELOAD: Duration = Duration::from_secs(1);

/// The flags of every command for a cluster with TLS or users.
#[derive(Args, Clone, Debug, Default)]
pub struct LoginFlags {
    /// Use TLS, and trust the authorities in this PEM file
    #[arg(long, env = "KV_TLS_CA", value_name = "FILE")]
    #[arg(global = true, help_heading = "Access")]
    tls_ca: Option<PathBuf>,
    /// Show this certificate; a server's gives all rights
    #[arg(long, env = "KV_TLS_CERT", value_name = "FILE")]
    #[arg(global = true, help_heading = "Access")]
    tls_cert: Option<PathBuf>,
    /// The private key of that certificate
    #[arg(long, env = "KV_TLS_KEY", value_name = "FILE")]
    #[arg(global = true, help_heading = "Access")]
    tls_key: Option<PathBuf>,
    /// Log in as this user, with the password in --password-file or in KV_PASSWORD
    #[arg(long, env = "KV_USER", value_name = "NAME")]
    #[arg(global = true, help_heading = "Access")]
    user: Option<String>,
    /// File with that user's password
    #[arg(long, env = "KV_PASSWORD_FILE", value_name = "FILE")]
    #[arg(global = true, help_heading = "Access")]
    password_file: Option<PathBuf>,
    /// Without a user: act as a server, which has all rights, by the cluster's secret in this file
    #[arg(long, env = "KV_SECRET_FILE", value_name = "FILE")]
    #[arg(global = true, help_heading = "Access")]
    secret_file: Option<PathBuf>,
}

impl LoginFlags {
    /// Reads the files. From now on all connections of this process use them, and follow their
    /// renewals: an archiver runs for months.
    pub fn install(&self) -> Result<(), Failure> {
        let read = self.tls().and_then(|tls| Ok((tls, self.login()?)));
        let (tls, login) = read.map_err(|message| Failure {
            message,
            code: exit::USAGE,
        })?;
        install(Credentials {
            tls: tls.clone(),
            login,
        });
        if tls.is_some() || self.password_file.is_some() {
            let (flags, thread) = (self.clone(), std::thread::Builder::new());
            thread.spawn(move || flags.follow_renewals(tls.as_ref()))?;
        }
        Ok(())
    }

    /// Adds the credentials of a machine for what the flags leave open. A user's login takes only
    /// the machine's authority.
    pub(crate) fn complete(&mut self, tls: Option<[PathBuf; 3]>, secret_file: PathBuf) {
        let has_login = self.user.is_some()
            || self.password_file.is_some()
            || std::env::var_os("KV_PASSWORD").is_some_and(|text| !text.is_empty())
            || self.tls_cert.is_some()
            || self.secret_file.is_some();
        match tls {
            Some([authority, certificate, key]) => {
                self.tls_ca.get_or_insert(authority);
                if !has_login {
                    (self.tls_cert, self.tls_key) = (Some(certificate), Some(key));
                }
            }
            None if has_login => {}
            None => self.secret_file = Some(secret_file).filter(|path| path.exists()),
        }
    }

    /// A file that cannot be used changes nothing: it may be half written.
    fn follow_renewals(&self, tls: Option<&Tls>) {
        loop {
            std::thread::park_timeout(RELOAD);
            if let Some(tls) = tls {
                let _ = tls.reload(|_| Ok(()));
            }
            if self.password_file.as_deref().is_some_and(Path::is_file)
                && let Ok(login) = self.login()
            {
                renew(login);
            }
        }
    }

    fn tls(&self) -> Result<Option<Tls>, String> {
        let own = self.tls_cert.clone().zip(self.tls_key.clone());
        let is_named = self.tls_cert.is_some() || self.tls_key.is_some();
        if is_named && (own.is_none() || self.tls_ca.is_none()) {
            return Err("a certificate needs all of --tls-ca, --tls-cert and --tls-key".into());
        }
        let load = |authority| Tls::load(Files { authority, own }, Mode::Require);
        self.tls_ca.clone().map(load).transpose()
    }

    fn login(&self) -> Result<Login, String> {
        let variable = std::env::var_os("KV_PASSWORD").filter(|text| !text.is_empty());
        let password = match &self.password_file {
            Some(path) => Some(password_in(path)?),
            None => variable
                .map(|text| password(&text.into_vec()))
                .transpose()?,
        };
        match (&self.user, password) {
            (None, None) => match &self.secret_file {
                // With TLS, only a certificate makes a server.
                Some(path) if self.tls_ca.is_none() => {
                    trust::install(false, Some(Secret::read(path)?));
                    Ok(Login::Server)
                }
                _ => Ok(Login::Nobody),
            },
            (Some(_), None) => {
                Err("--user needs a password, in --password-file or in KV_PASSWORD".into())
            }
            (name, Some(password)) => Ok(Login::User {
                name: name.clone().unwrap_or_else(|| "default".to_owned()),
                password,
            }),
        }
    }
}

/// The password in a file.
pub fn password_in(path: &Path) -> Result<Bytes, String> {
    let file = std::fs::File::open(path).map_err(|error| error.to_string());
    let password = file.and_then(password_from);
    password.map_err(|why| format!("{}: {why}", path.display()))
}

/// The password that `source` has.
pub(super) fn password_from(source: impl Read) -> Result<Bytes, String> {
    let mut text = Vec::new();
    let read = source.take(4 * MAX_PASSWORD as u64).read_to_end(&mut text);
    read.map_err(|error| error.to_string())?;
    password(&text)
}

/// A password without what editors add: an encoding with a byte order mark, and line ends after it.
pub fn password(text: &[u8]) -> Result<Bytes, String> {
    let mut text = &*world::text::or_bytes(text);
    while let [rest @ .., b'\r' | b'\n'] = text {
        text = rest;
    }
    match (1..=MAX_PASSWORD).contains(&text.len()) && !text.contains(&b'\n') {
        true => Ok(Bytes::copy_from_slice(text)),
        false => Err(format!(
            "expected a password: one line of 1 to {MAX_PASSWORD} bytes"
        )),
    }
}

/// Whether this is a server's refusal of a user who is logged in, and has too few rights.
pub(super) fn lacks_right(refusal: &str) -> bool {
    refusal.starts_with(DENIED) && refusal.contains(LACKS_RIGHT)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_file_is_read_however_it_was_saved() {
        let directory =
            crate::temporary::Directory::new(&std::env::temp_dir()).expect("a directory");
        let path = directory.0.join("password");
        for password in ["pässwörd".to_owned(), "p".repeat(MAX_PASSWORD)] {
            let marked = format!("\u{feff}{password}\r\n");
            let utf16 = |unit: fn(u16) -> [u8; 2]| marked.encode_utf16().flat_map(unit).collect();
            let files: [Vec<u8>; 3] = [
                marked.clone().into(),
                utf16(u16::to_le_bytes),
                utf16(u16::to_be_bytes),
            ];
            for file in files {
                std::fs::write(&path, &file).expect("a file");
                assert_eq!(password_in(&path), Ok(password.clone().into()));
                assert_eq!(crate::import::redis::first_line(&file), password);
            }
        }
    }
}
