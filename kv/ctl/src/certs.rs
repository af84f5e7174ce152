//! `certs`: a private authority in a directory, and the certificates that it signs.

mod authority;
mod chain;

pub use authority::{Authority, Holder, Validity, write_secret};

use super::args::Json;
use super::{Failure, Io};
use clap::{Args, Subcommand};
use serde_json::json;
use startup::{parse_address, within};
use std::path::{Path, PathBuf};
use world::net::address::port;
use world::net::tls::{group_uri, port_uri};

/// Days for which a certificate is valid, unless `--days` says otherwise.
pub const DAYS: u32 = 365;
/// The same for an authority.
pub const AUTHORITY_DAYS: u32 = 3650;

/// `certs`
#[derive(Subcommand, Clone, Debug)]
pub enum CertsCommand {
    /// Make an authority: ca.crt for all servers and clients, and ca.key to keep secret
    Init {
        /// The directory and the format of the output.
        #[command(flatten)]
        place: Place,
        /// Days for which the authority is valid
        #[arg(long, default_value_t = AUTHORITY_DAYS, value_parser = within(1..=36_500_u32))]
        days: u32,
        /// Do nothing if the directory has an authority; for scripts that run more than once
        #[arg(long)]
        if_absent: bool,
    },
    /// Make NAME.crt and NAME.key for a server or a client
    #[command(after_help = "Examples:\n  \
        kvctl certs issue ctrler-1 --group 0 --address db1.example.org:7000\n  \
        kvctl certs issue kv-2-1 --group 2 --address 10.0.0.5:7021 --host redis.example.org\n  \
        kvctl certs issue webshop --client")]
    Issue(Issue),
    /// Sign certificates again, with the same keys and names; servers notice the new files
    Renew {
        /// Names of certificates [default: all in the directory]
        #[arg(value_parser = parse_name)]
        names: Vec<String>,
        /// The directory and the format of the output.
        #[command(flatten)]
        place: Place,
        /// Days for which they are valid, from now
        #[arg(long, default_value_t = DAYS, value_parser = within(1..=36_500_u32))]
        days: u32,
    },
}

/// The flags of all commands of `certs`.
#[derive(Args, Clone, Debug)]
pub struct Place {
    /// Directory of the authority and its certificates
    #[arg(long, env = "KV_CERTS", default_value = "./certs", value_name = "DIR")]
    dir: PathBuf,
    #[command(flatten)]
    json: Json,
}

/// `certs issue`
#[derive(Args, Clone, Debug)]
pub struct Issue {
    /// Name of the files, and of the holder in logs
    #[arg(value_parser = parse_name)]
    name: String,
    /// The server's own address, as in --peers or --join; twice for a member that moves
    #[arg(long, value_name = "HOST:PORT", value_parser = parse_address)]
    #[arg(required_unless_present_any = ["host", "client"])]
    address: Vec<String>,
    /// Another name or IP address under which clients reach it, such as a load balancer's
    #[arg(long, value_parser = parse_host)]
    host: Vec<String>,
    /// The server's group, 0 for a controller [default: any]
    #[arg(long, value_name = "GID")]
    group: Option<u64>,
    /// For a client: it cannot be used as a server's
    #[arg(long, conflicts_with_all = ["address", "host", "group"])]
    client: bool,
    /// Days for which it is valid
    #[arg(long, default_value_t = DAYS, value_parser = within(1..=36_500_u32))]
    days: u32,
    /// Do nothing if the certificate exists; for scripts that run more than once
    #[arg(long)]
    if_absent: bool,
    #[command(flatten)]
    place: Place,
}

fn parse_name(text: &str) -> Result<String, String> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    match text.chars().all(is_plain) && (1..=64).contains(&text.len()) {
        true if text != "ca" && !text.starts_with('.') => Ok(text.to_owned()),
        _ => Err("expected up to 64 letters, digits, `-`, `_` and `.`, and not `ca`".into()),
    }
}

/// Parses a host name or an IP address for a certificate.
pub fn parse_host(text: &str) -> Result<String, String> {
    let host = text.trim_start_matches('[').trim_end_matches(']');
    let name = host.strip_prefix("*.").unwrap_or(host);
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    match host.parse::<std::net::IpAddr>().is_ok() || !name.is_empty() && name.chars().all(is_plain)
    {
        true => Ok(host.to_owned()),
        false => Err("expected a host name or an IP address, without a port".into()),
    }
}

impl Holder {
    /// The server of `group` at `addresses` ("host:port"), which is also reached at `hosts`.
    pub fn server(group: Option<u64>, addresses: &[String], hosts: &[String]) -> Holder {
        let mut holder = Holder::default();
        holder.uris.extend(group.map(group_uri));
        for address in addresses {
            let (host, _) = address.rsplit_once(':').unwrap_or_default();
            let host = host.trim_start_matches('[').trim_end_matches(']');
            holder.hosts.push(host.to_owned());
            holder.uris.extend(port(address).map(port_uri));
        }
        holder.hosts.extend_from_slice(hosts);
        holder.hosts.dedup();
        holder.uris.dedup();
        holder
    }
}

/// Runs a command of `certs`.
pub fn run(command: &CertsCommand, io: &mut Io<'_>) -> Result<(), Failure> {
    let (place, written) = match command {
        CertsCommand::Init {
            place,
            days,
            if_absent,
        } => (place, init(&place.dir, *days, *if_absent)),
        CertsCommand::Issue(flags) => (&flags.place, issue(flags, io)),
        CertsCommand::Renew { names, place, days } => (place, renew(&place.dir, names, *days, io)),
    };
    let written: Vec<String> = (written.map_err(Failure::no)?.iter())
        .map(|file| place.dir.join(file).display().to_string())
        .collect();
    match place.json.json {
        true => io.done(format_args!("{:#}", json!({ "written": written }))),
        false if written.is_empty() => io.done("nothing to write"),
        false => io.done(format_args!("written: {}", written.join(", "))),
    }
    if matches!(command, CertsCommand::Init { .. }) && !written.is_empty() && !place.json.json {
        let dir = place.dir.display();
        io.note(format_args!(
            "next: copy {dir} to every machine, and pass `--certs {dir}` to `holdfast start`; \
             clients need only ca.crt"
        ));
    }
    Ok(())
}

fn init(dir: &Path, days: u32, if_absent: bool) -> Result<Vec<String>, String> {
    if if_absent && Authority::exists(dir) {
        return Ok(Vec::new());
    }
    Authority::create(dir, Validity::days(days))?;
    Ok(vec!["ca.crt".into(), "ca.key".into()])
}

fn issue(flags: &Issue, io: &mut Io<'_>) -> Result<Vec<String>, String> {
    let (authority, name) = (Authority::open(&flags.place.dir)?, &flags.name);
    if authority.names()?.contains(name) {
        return match flags.if_absent {
            true => Ok(Vec::new()),
            false => Err(format!(
                "{name}.crt exists: `kvctl certs renew {name}` extends it. For other addresses or \
                 a new key, remove the file first"
            )),
        };
    }
    let holder = Holder::server(flags.group, &flags.address, &flags.host);
    authority.issue(name, &holder, validity(&authority, flags.days, io))?;
    Ok(vec![format!("{name}.crt"), format!("{name}.key")])
}

/// The validity for `days` from now. Warns if the authority ends sooner.
fn validity(authority: &Authority, days: u32, io: &mut Io<'_>) -> Validity {
    let left = (authority.ends() - world::clock::unix_ms() / 1000).max(0) / 86_400;
    // An authority that was just made for as many days has a little less than that left.
    if left + 1 < i64::from(days) {
        io.note(format_args!(
            "warning: the authority ends after {}, and its certificates end with it",
            super::table::count(left as usize, "day")
        ));
    }
    Validity::days(days)
}

fn renew(dir: &Path, names: &[String], days: u32, io: &mut Io<'_>) -> Result<Vec<String>, String> {
    let authority = Authority::open(dir)?;
    let names = match names {
        [] => authority.names()?,
        names => names.to_vec(),
    };
    authority.renew(&names, validity(&authority, days, io))?;
    Ok(names.iter().map(|name| format!("{name}.crt")).collect())
}
