//! The flags that say where a server runs.

use clap::Args;

/// Longest name of a zone or a machine: that of a host.
const MAX_NAME: usize = 253;

/// Where a server runs. `CTRLER`: the variables are those of a controller.
#[derive(Args, Clone, Debug, Default)]
pub struct SiteFlags<const CTRLER: bool> {
    /// Rack or data centre of this server; the autopilot spreads each group over the zones, and the
    /// proxy port reads within its own
    #[arg(long, env = if CTRLER { "CTRLER_ZONE" } else { "KV_ZONE" }, value_name = "NAME")]
    #[arg(value_parser = parse_name)]
    zone: Option<String>,
    /// Its machine, as `kvctl drain` names it [default: the host in its address]
    #[arg(long, env = if CTRLER { "CTRLER_MACHINE" } else { "KV_MACHINE" }, value_name = "NAME")]
    #[arg(value_parser = parse_name)]
    machine: Option<String>,
}

impl<const CTRLER: bool> SiteFlags<CTRLER> {
    /// The zone and the machine, as the options of a replica have them.
    pub fn names(self) -> (String, Option<String>) {
        (self.zone.unwrap_or_default(), self.machine)
    }
}

/// Parses the name of a zone or of a machine.
pub fn parse_name(text: &str) -> Result<String, String> {
    match (1..=MAX_NAME).contains(&text.len()) && text.bytes().all(|b| b.is_ascii_graphic()) {
        true => Ok(text.to_owned()),
        false => Err(format!(
            "expected 1 to {MAX_NAME} ASCII characters without spaces, such as rack-1"
        )),
    }
}
