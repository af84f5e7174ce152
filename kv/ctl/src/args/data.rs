//! Arguments of the commands that read and write keys.

use crate::script::Script;
use crate::values::parse_lifetime;
use clap::Args;
use clap::builder::FalseyValueParser;
use kv_client::Cursor;
use startup::within;
use std::ffi::OsString;
use std::time::Duration;

/// `get`
#[derive(Args, Clone, Debug)]
pub struct Get {
    /// The key, any bytes
    pub key: OsString,
    /// Print the bytes of the value and nothing else; overrides --json
    #[arg(long, env = "KV_RAW", value_parser = FalseyValueParser::new())]
    pub raw: bool,
    /// Print the version of the key first, on a line of its own. It rises with every change and
    /// never repeats
    #[arg(long)]
    pub version: bool,
    /// The output format.
    #[command(flatten)]
    pub json: Json,
}

/// The output format of a command.
#[derive(Args, Clone, Copy, Debug)]
pub struct Json {
    /// Print the result as JSON; bytes that are not UTF-8 are hexadecimal, in a field named …_hex
    #[arg(long = "json", env = "KV_JSON", value_parser = FalseyValueParser::new())]
    pub json: bool,
}

/// `mget`
#[derive(Args, Clone, Debug)]
pub struct Mget {
    /// The keys, any bytes
    #[arg(required = true, value_name = "KEY")]
    pub keys: Vec<OsString>,
    /// The output format.
    #[command(flatten)]
    pub json: Json,
}

/// `batch`
#[derive(Args, Clone, Debug)]
pub struct Batch {
    /// The output format.
    #[command(flatten)]
    pub json: Json,
}

/// `delete`, `ttl`, `persist`
#[derive(Args, Clone, Debug)]
pub struct Key {
    /// The key, any bytes
    pub key: OsString,
    /// The output format.
    #[command(flatten)]
    pub json: Json,
}

/// `put`
#[derive(Args, Clone, Debug)]
pub struct Put {
    /// The key and its value.
    #[command(flatten)]
    pub pair: KeyValue,
    /// Delete the key after this time, in seconds or as in 500ms, 30s, 12h, 7d [default: never]
    #[arg(long, value_name = "TIME", value_parser = parse_lifetime)]
    pub ttl: Option<Duration>,
}

/// `append`, and a part of `put`
#[derive(Args, Clone, Debug)]
pub struct KeyValue {
    /// The key, any bytes
    pub key: OsString,
    /// The value, any bytes, or `-` for standard input
    #[arg(allow_hyphen_values = true)]
    pub value: OsString,
    /// The output format.
    #[command(flatten)]
    pub json: Json,
}

/// `cas`
#[derive(Args, Clone, Debug)]
#[command(
    override_usage = "kvctl cas [OPTIONS] <KEY> <OLD> <NEW>\n       kvctl cas [OPTIONS] --absent <KEY> <NEW>"
)]
pub struct Cas {
    /// The key, any bytes
    pub key: OsString,
    /// The expected value and the new one, any bytes; one of them may be `-` for standard input.
    /// With --absent only the new one
    #[arg(required = true, num_args = 1..=2, value_names = ["OLD", "NEW"], allow_hyphen_values = true)]
    pub values: Vec<OsString>,
    /// Set the key only if it is absent
    #[arg(long)]
    pub absent: bool,
    /// The output format.
    #[command(flatten)]
    pub json: Json,
}

/// `incr`
#[derive(Args, Clone, Debug)]
pub struct Incr {
    /// The key, any bytes
    pub key: OsString,
    /// The number to add; negative to subtract
    #[arg(default_value_t = 1, allow_negative_numbers = true, value_parser = within(i64::MIN..=i64::MAX))]
    pub by: i64,
    /// The output format.
    #[command(flatten)]
    pub json: Json,
}

/// `expire`
#[derive(Args, Clone, Debug)]
pub struct Expire {
    /// The key, any bytes
    pub key: OsString,
    /// Time from now, in seconds or as in 500ms, 30s, 12h, 7d
    #[arg(value_parser = parse_lifetime)]
    pub time: Duration,
    /// The output format.
    #[command(flatten)]
    pub json: Json,
}

/// `scan`
#[derive(Args, Clone, Debug)]
pub struct Scan {
    /// What the keys begin with, any bytes [default: all keys]
    #[arg(default_value = "", hide_default_value = true)]
    pub prefix: OsString,
    /// Stop after this number of keys
    #[arg(long, value_name = "N", value_parser = within(1..=u64::MAX))]
    pub limit: Option<u64>,
    /// Print a JSON object per line; keys that are not UTF-8 are hexadecimal, in a field named
    /// key_hex
    #[arg(long, env = "KV_JSON", value_parser = FalseyValueParser::new())]
    pub json: bool,
}

/// `count`
#[derive(Args, Clone, Debug)]
pub struct Count {
    /// What the keys begin with, any bytes [default: all keys]
    #[arg(default_value = "", hide_default_value = true)]
    pub prefix: OsString,
    /// The output format.
    #[command(flatten)]
    pub json: Json,
}

/// `txn`
#[derive(Args, Clone, Debug)]
pub struct Txn {
    /// What standard input says.
    #[arg(skip)]
    pub script: Script,
    /// The output format.
    #[command(flatten)]
    pub json: Json,
}

/// `watch`
#[derive(Args, Clone, Debug)]
pub struct Watch {
    /// What the keys begin with, any bytes [default: all keys]
    #[arg(default_value = "", hide_default_value = true)]
    pub prefix: OsString,
    /// Follow only the key PREFIX itself
    #[arg(long)]
    pub key: bool,
    /// Continue behind this cursor of an earlier watch [default: now]
    #[arg(long, value_name = "CURSOR")]
    pub from: Option<Cursor>,
    /// Stop after this number of changes; 0 prints the present cursor
    #[arg(long, value_name = "N", value_parser = within(0..=u64::MAX))]
    pub limit: Option<u64>,
    /// Print a JSON object per line; bytes that are not UTF-8 are hexadecimal, in a field named
    /// …_hex
    #[arg(long, env = "KV_JSON", value_parser = FalseyValueParser::new())]
    pub json: bool,
}
