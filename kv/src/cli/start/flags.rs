//! The flags of `holdfast start`.

use clap::builder::{BoolishValueParser, Resettable};
use clap::{ArgMatches, Command, CommandFactory, FromArgMatches, Parser};
use kv_ctl::certs::parse_host;
use kv_ctl::machine::DEFAULT_DATA;
use kv_supervisor::{Address, DEFAULT_PORT};
use std::ffi::OsString;
use std::path::PathBuf;

/// The variable that may have the password. As a flag, every account could read it.
pub const PASSWORD: &str = "HOLDFAST_PASSWORD";
/// The default of `--port`.
const REDIS_PORT: u16 = 6379;
/// The value of `--bind` that stands for all interfaces.
pub const EVERYWHERE: &str = "*";

/// Run Holdfast on this machine, alone or as one of several
///
/// Alone it is a durable Redis at port 6379. With --join, run the same line on every machine: it
/// founds a cluster, grows one machine to three, adds a spare machine, and replaces a dead or
/// emptied one.
#[derive(Parser, Clone, Debug)]
#[command(
    name = "holdfast start",
    after_help = "Examples:\n  \
        holdfast start\n  \
        holdfast certs init    # once; copy certs/ to each machine\n  \
        holdfast start --join db1,db2,db3 --certs certs --password-file password\n\n\
        The variable HOLDFAST_PASSWORD can take the place of --password-file. Logs go to standard \
        error; RUST_LOG sets their level. SIGTERM and SIGINT stop the machine's servers cleanly."
)]
pub struct Start {
    /// Machines of the cluster, the same on each; at least three of them found it
    #[arg(long, env = "HOLDFAST_JOIN", value_name = "HOST[:PORT],…", value_parser = parse_list)]
    pub join: Option<String>,
    /// Directory for the data of this machine; created if absent
    #[arg(long, env = "HOLDFAST_DATA", value_name = "DIR", default_value = DEFAULT_DATA)]
    pub data: PathBuf,
    /// Port for Redis clients
    #[arg(long, env = "HOLDFAST_PORT", value_name = "N", default_value_t = REDIS_PORT)]
    #[arg(value_parser = startup::within(1..=u16::MAX))]
    pub port: u16,
    /// Host to listen on, or * for all interfaces [default: localhost, or with --join *]
    #[arg(long, env = "HOLDFAST_BIND", value_name = "HOST", value_parser = parse_bind)]
    pub bind: Option<String>,
    /// Name of this machine for the others [default: the entry of --join that leads to it, or else
    /// its host name or IP address]
    #[arg(long, env = "HOLDFAST_ADDRESS", value_name = "HOST[:PORT]", value_parser = parse_machine)]
    pub address: Option<String>,
    /// Port of the controller; other machines also need the ports 10 and 11 above [default: 7000,
    /// or alone a free one]
    #[arg(long, env = "HOLDFAST_PEER_PORT", value_name = "N")]
    #[arg(value_parser = startup::within(1..=Address::MAX_PORT))]
    pub peer_port: Option<u16>,
    /// Port of the status page, /readyz and /metrics; the controller's are at the next port
    /// [default: 3000 above --peer-port]
    #[arg(long, env = "HOLDFAST_HTTP_PORT", value_name = "N")]
    #[arg(value_parser = startup::within(1..=u16::MAX - 1))]
    pub http_port: Option<u16>,
    /// Rack or data centre of this machine; groups are spread over the zones, and reads stay in
    /// their zone
    #[arg(long, env = "HOLDFAST_ZONE", value_name = "NAME", value_parser = startup::parse_name)]
    pub zone: Option<String>,
    /// Memory that this machine's servers may use together, from 160M [default: the container's
    /// limit, or the machine's memory]
    #[arg(long, env = "HOLDFAST_MEMORY", value_name = "SIZE", value_parser = startup::parse_total_memory)]
    pub memory: Option<u64>,
    /// Number of shards of a new cluster; fixed from then on
    #[arg(long, env = "HOLDFAST_SHARDS", value_name = "N")]
    #[arg(default_value_t = ctrler_client::config::DEFAULT_SHARDS)]
    #[arg(value_parser = startup::within(ctrler_client::config::SHARDS))]
    pub shards: u32,
    /// TOML file whose keys are the names of these flags; flags and variables override it
    #[arg(long, env = "HOLDFAST_CONFIG", value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Form of the log on standard error
    #[arg(long, env = "HOLDFAST_LOG_FORMAT", value_name = "FORMAT")]
    #[arg(default_value = "text")]
    pub log_format: startup::LogFormat,
    /// File with the password of the user `default`, who is added to a cluster that never had users
    #[arg(long, env = "HOLDFAST_PASSWORD_FILE", value_name = "FILE")]
    #[arg(help_heading = "Access")]
    pub password_file: Option<PathBuf>,
    /// Start beyond loopback without a password, or with --join without TLS
    #[arg(long, env = "HOLDFAST_INSECURE", value_parser = BoolishValueParser::new())]
    #[arg(help_heading = "Access")]
    pub insecure: bool,
    /// File with the secret by which servers know each other without TLS [default: a random one,
    /// or with --join one that follows from the password]
    #[arg(long, env = "HOLDFAST_SECRET_FILE", value_name = "FILE")]
    #[arg(help_heading = "Access")]
    pub secret_file: Option<PathBuf>,
    /// Turn TLS on, with the authority that `holdfast certs init` has made in this directory; the
    /// machine issues and renews its own certificate
    #[arg(long, env = "HOLDFAST_CERTS", value_name = "DIR")]
    #[arg(help_heading = "TLS", conflicts_with = "tls_ca")]
    pub certs: Option<PathBuf>,
    /// With --certs: further names under which clients reach the machine, such as a load balancer's
    #[arg(long, env = "HOLDFAST_TLS_HOST", value_name = "NAME,…", value_parser = parse_host)]
    #[arg(help_heading = "TLS", value_delimiter = ',', requires = "certs")]
    pub tls_host: Vec<String>,
    /// Instead of --certs: turn TLS on, and trust the authorities in this PEM file
    #[arg(long, env = "HOLDFAST_TLS_CA", value_name = "FILE")]
    #[arg(help_heading = "TLS", requires_all = ["tls_cert", "tls_key"])]
    pub tls_ca: Option<PathBuf>,
    /// This machine's certificate; the three files are read again when they change
    #[arg(long, env = "HOLDFAST_TLS_CERT", value_name = "FILE")]
    #[arg(help_heading = "TLS", requires = "tls_ca")]
    pub tls_cert: Option<PathBuf>,
    /// The private key of that certificate
    #[arg(long, env = "HOLDFAST_TLS_KEY", value_name = "FILE")]
    #[arg(help_heading = "TLS", requires = "tls_ca")]
    pub tls_key: Option<PathBuf>,
    /// Whom TLS keeps out [default: require]
    #[arg(long, env = "HOLDFAST_TLS_MODE", value_name = "MODE", value_parser = startup::modes())]
    #[arg(help_heading = "TLS")]
    pub tls_mode: Option<world::net::tls::Mode>,
    #[command(flatten)]
    pub member: MemberFlags,
}

impl Start {
    /// The port of an entry of `--join`, or of `--address`, that names none.
    fn default_port(&self) -> u16 {
        self.peer_port.unwrap_or(DEFAULT_PORT)
    }

    /// The machines of `--join`.
    pub fn list(&self) -> Vec<Address> {
        let items = self.join.iter().flat_map(|list| startup::items(list));
        (items.flat_map(|item| Address::parse(item, self.default_port()))).collect()
    }

    /// The value of `--address`.
    pub fn own_address(&self) -> Option<Address> {
        Address::parse(self.address.as_ref()?, self.default_port()).ok()
    }
}

fn parse_machine(text: &str) -> Result<String, String> {
    let address = Address::parse(text, DEFAULT_PORT)?;
    startup::wildcard_hint(&address.supervisor()).map_or_else(|| Ok(text.to_owned()), Err)
}

fn parse_list(text: &str) -> Result<String, String> {
    let mut machines = Vec::new();
    for item in startup::items(text) {
        let machine = Address::parse(&parse_machine(item)?, DEFAULT_PORT)?;
        if machines.contains(&machine) {
            return Err(format!("{item} is given twice: expected each machine once"));
        }
        if machine.port == REDIS_PORT {
            return Err(format!(
                "{item} names the port for Redis clients: expected only the host, or its --peer-port"
            ));
        }
        machines.push(machine);
    }
    Ok(text.to_owned())
}

fn parse_bind(text: &str) -> Result<String, String> {
    let host = Address::new(text, DEFAULT_PORT);
    match text == EVERYWHERE || startup::parse_address(&host.supervisor()).is_ok() {
        true => Ok(host.host),
        false => Err("expected one name or IP address without a port, or *".to_owned()),
    }
}

/// The flags of `kv` that are passed on as they are.
const OF_MEMBER: [&str; 13] = [
    "redis",
    "redis-announce",
    "redis-proxy-announce",
    "redis-socket",
    "redis-socket-mode",
    "sentinel",
    "sentinel-announce",
    "sentinel-names",
    "redis-timeout",
    "max-clients",
    "idle-timeout",
    "io-threads",
    "slow-request",
];

/// Those of them that are given, as words of a command line.
#[derive(Clone, Debug)]
pub struct MemberFlags(pub Vec<OsString>);

impl clap::Args for MemberFlags {
    fn augment_args(command: Command) -> Command {
        let kv = crate::command::Args::command();
        let is_passed =
            |flag: &&clap::Arg| OF_MEMBER.contains(&flag.get_long().unwrap_or_default());
        command.args(kv.get_arguments().filter(is_passed).map(|flag| {
            let variable = format!("HOLDFAST_{}", flag.get_id().as_str().to_uppercase());
            let help = flag.get_help().map(ToString::to_string).unwrap_or_default();
            let help = (help.replace("--peers", "--address")).replace("--redis-proxy", "--port");
            let flag = flag.clone().env(&*variable.leak()).help(help);
            (flag.requires(Resettable::Reset)).help_heading("Redis")
        }))
    }

    fn augment_args_for_update(command: Command) -> Command {
        MemberFlags::augment_args(command)
    }
}

impl FromArgMatches for MemberFlags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<MemberFlags, clap::Error> {
        let word = |name: &&str| {
            let mut word = OsString::from(format!("--{name}="));
            word.push(matches.get_raw(&name.replace('-', "_"))?.next()?);
            Some(word)
        };
        Ok(MemberFlags(OF_MEMBER.iter().filter_map(word).collect()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = MemberFlags::from_arg_matches(matches)?;
        Ok(())
    }
}
