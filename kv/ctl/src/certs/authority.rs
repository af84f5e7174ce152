//! The files of a private authority: `ca.crt`, `ca.key`, and `NAME.crt`, `NAME.key` per holder.

use super::chain::Chain;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, SanType,
};
use std::fmt::Display;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use world::net::tls::Certificate;
use world::random::{random_u64, random_u128};

/// A certificate is valid from this many seconds before it is made: clocks differ.
const BACKDATE: u64 = 3600;

/// From when to when a certificate is valid, in seconds since 1970.
#[derive(Clone, Copy, Debug)]
pub struct Validity {
    /// The beginning.
    pub from: u64,
    /// The end.
    pub until: u64,
}

impl Validity {
    /// From now on.
    pub fn days(days: u32) -> Validity {
        let now = u64::try_from(world::clock::unix_ms() / 1000).unwrap_or(0);
        Validity {
            from: now.saturating_sub(BACKDATE),
            until: now + u64::from(days) * 86_400,
        }
    }
}

/// What a certificate says about its holder. Without hosts it is a client's.
#[derive(Clone, Debug, Default)]
pub struct Holder {
    /// Host names and IP addresses.
    pub hosts: Vec<String>,
    /// Limits: see [`Certificate::check_server`].
    pub uris: Vec<String>,
}

/// An authority, and the directory of its files.
pub struct Authority {
    dir: PathBuf,
    issuer: Issuer<'static, KeyPair>,
    chain: Chain,
}

impl Authority {
    /// Whether the directory has one.
    pub fn exists(dir: &Path) -> bool {
        dir.join("ca.crt").exists()
    }

    /// Makes one, in a directory that has none.
    pub fn create(dir: &Path, validity: Validity) -> Result<Authority, String> {
        // A key alone may be the only copy for a certificate that is kept elsewhere.
        if Authority::exists(dir) || dir.join("ca.key").exists() {
            return Err(at(dir)(
                "an authority is here already, and its certificates would be void: use another --dir",
            ));
        }
        fs::create_dir_all(dir).map_err(at(dir))?;
        let name = format!("Holdfast authority {:016x}", random_u64());
        let mut params = params(&name, &Holder::default(), validity).map_err(at(dir))?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        params.extended_key_usages.clear();
        let key = KeyPair::generate().map_err(at(dir))?;
        let certificate = params.self_signed(&key).map_err(at(dir))?;
        write_secret(&dir.join("ca.key"), &key.serialize_pem())?;
        write(&dir.join("ca.crt"), &certificate.pem(), 0o644)?;
        Authority::open(dir)
    }

    /// Reads the one in the directory.
    pub fn open(dir: &Path) -> Result<Authority, String> {
        if !Authority::exists(dir) {
            return Err(at(dir)(
                "no ca.crt is here: --dir names the directory of an authority, and `kvctl certs \
                 init` makes a new one",
            ));
        }
        let (path, key) = (dir.join("ca.crt"), key(&dir.join("ca.key"))?);
        let chain = Chain::of(&text(&path)?, &key).map_err(at(&path))?;
        Ok(Authority {
            dir: dir.to_owned(),
            issuer: Issuer::from_ca_cert_pem(&chain.own, key).map_err(at(&path))?,
            chain,
        })
    }

    /// When its certificate ends, or before it one above it, in seconds since 1970.
    pub fn ends(&self) -> i64 {
        self.chain.ends
    }

    /// The names of the certificates in the directory, in order.
    pub fn names(&self) -> Result<Vec<String>, String> {
        let mut names = Vec::new();
        for entry in fs::read_dir(&self.dir).map_err(at(&self.dir))? {
            let file = entry.map_err(at(&self.dir))?.file_name();
            let name = file.to_str().and_then(|file| file.strip_suffix(".crt"));
            names.extend(name.filter(|name| *name != "ca").map(str::to_owned));
        }
        names.sort();
        Ok(names)
    }

    /// The certificate of this name.
    pub fn certificate(&self, name: &str) -> Result<Certificate, String> {
        let path = self.file(name, "crt");
        Certificate::from_pem(text(&path)?.as_bytes()).map_err(at(&path))
    }

    /// Makes a key and a certificate.
    pub fn issue(&self, name: &str, holder: &Holder, validity: Validity) -> Result<(), String> {
        let key = KeyPair::generate().map_err(at(&self.dir))?;
        let text = self.sign(name, holder, &key, validity)?;
        write_secret(&self.file(name, "key"), &key.serialize_pem())?;
        write(&self.file(name, "crt"), &text, 0o644)
    }

    /// Lets this authority keep the certificates and keys that it issues in `dir`.
    pub fn writing_to(self, dir: PathBuf) -> Authority {
        Authority { dir, ..self }
    }

    /// Like [`Authority::issue`], but a key that exists stays, so a server never reads files that
    /// do not match.
    pub fn reissue(&self, name: &str, holder: &Holder, validity: Validity) -> Result<(), String> {
        let Ok(key) = key(&self.file(name, "key")) else {
            return self.issue(name, holder, validity);
        };
        let text = self.sign(name, holder, &key, validity)?;
        write(&self.file(name, "crt"), &text, 0o644)
    }

    /// Signs certificates again. The keys stay, so a server never reads files that do not match.
    /// If one cannot be read, none is replaced.
    pub fn renew(&self, names: &[String], validity: Validity) -> Result<(), String> {
        let sign = |name: &String| {
            let old = self.certificate(name)?;
            let holder = Holder {
                hosts: old.hosts().to_vec(),
                uris: old.uris().to_vec(),
            };
            self.sign(name, &holder, &key(&self.file(name, "key"))?, validity)
        };
        let texts = names.iter().map(sign).collect::<Result<Vec<_>, _>>()?;
        let mut all = names.iter().zip(texts);
        all.try_for_each(|(name, text)| write(&self.file(name, "crt"), &text, 0o644))
    }

    fn sign(
        &self,
        name: &str,
        holder: &Holder,
        key: &KeyPair,
        validity: Validity,
    ) -> Result<String, String> {
        let signed = params(name, holder, validity).and_then(|p| p.signed_by(key, &self.issuer));
        Ok(signed.map_err(at(&self.file(name, "crt")))?.pem() + &self.chain.intermediates)
    }

    fn file(&self, name: &str, kind: &str) -> PathBuf {
        self.dir.join(format!("{name}.{kind}"))
    }
}

fn params(
    name: &str,
    holder: &Holder,
    validity: Validity,
) -> Result<CertificateParams, rcgen::Error> {
    let mut params = CertificateParams::new(holder.hosts.clone())?;
    for uri in &holder.uris {
        let uri = SanType::URI(uri.as_str().try_into()?);
        params.subject_alt_names.push(uri);
    }
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    let time = |seconds| rcgen::date_time_ymd(1970, 1, 1) + Duration::from_secs(seconds);
    (params.not_before, params.not_after) = (time(validity.from), time(validity.until));
    params.serial_number = Some((random_u128() >> 1).to_be_bytes().to_vec().into());
    params.is_ca = IsCa::ExplicitNoCa;
    params.use_authority_key_identifier_extension = true;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.insert_extended_key_usage(ExtendedKeyUsagePurpose::ClientAuth);
    if !holder.hosts.is_empty() {
        params.insert_extended_key_usage(ExtendedKeyUsagePurpose::ServerAuth);
    }
    Ok(params)
}

fn key(path: &Path) -> Result<KeyPair, String> {
    KeyPair::from_pem(&text(path)?).map_err(at(path))
}

fn text(path: &Path) -> Result<String, String> {
    let file = fs::read(path).map_err(at(path))?;
    Ok(world::text::decode(&file).map_err(at(path))?.into_owned())
}

fn at<E: Display>(path: &Path) -> impl Fn(E) -> String + use<E> {
    let path = path.display().to_string();
    move |error| format!("{path}: {error}")
}

/// Replaces a file that only its owner may read.
pub fn write_secret(path: &Path, text: &str) -> Result<(), String> {
    write(path, text, 0o600)
}

/// Replaces a file durably, and as a whole.
fn write(path: &Path, text: &str, mode: u32) -> Result<(), String> {
    let temporary = path.with_extension(format!("{:x}.tmp", random_u64()));
    let replace = || -> io::Result<()> {
        let mut options = File::options();
        let options = options.write(true).create_new(true).mode(mode);
        let mut file = options.open(&temporary)?;
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        fs::rename(&temporary, path)?;
        File::open(path.with_file_name("."))?.sync_all()
    };
    replace().map_err(at(path)).inspect_err(|_| {
        let _ = fs::remove_file(&temporary);
    })
}
