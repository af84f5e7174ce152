//! The program `ctrler`: a controller with the HTTP port that this package adds.

use crate::http;
use crate::subject::{ReadyFlags, Seen, Subject};
use clap::Parser;
use ctrler::server::{self, ServerOptions, Watch};
use std::ffi::OsString;

// The name and the texts of `--help` are those of the controller's own flags.
#[allow(missing_docs, reason = "clap would print the comment")]
#[derive(Clone, Debug, Parser)]
#[command(name = "ctrler")]
#[command(mut_arg("http", |flag| flag.env("CTRLER_HTTP")))]
#[command(mut_arg("slow_request", |flag| flag.env("CTRLER_SLOW_REQUEST")))]
#[group(skip)]
pub struct Flags {
    #[command(flatten)]
    pub ctrler: ctrler::command::Args,
    #[command(flatten)]
    pub monitoring: http::Flags,
}

/// Runs the program until it is stopped and returns its exit code. `args`: its name and its flags.
pub fn main(args: impl IntoIterator<Item = OsString>) -> i32 {
    world::signal::prepare_service();
    run(startup::parse(args))
}

/// Not generic, so the server is compiled here and not again for each program.
fn run(Flags { ctrler, monitoring }: Flags) -> i32 {
    let serve = async |mut options: ServerOptions, disk, shutdown| {
        monitoring.tune(&mut options.replica);
        let watch = Watch::default();
        let peers = options.replica.peers.values();
        let ctrlers = peers.chain(&options.ctrlers).cloned().collect();
        let seen = Seen::Controller(watch.clone());
        let subject = Subject::new(seen, &options.replica, ctrlers, ReadyFlags::default());
        let run = |shutdown| server::run_watched(options, disk, shutdown, watch);
        http::beside(monitoring.http, subject, shutdown, run).await
    };
    startup::run(ctrler::command::start(ctrler, serve))
}
