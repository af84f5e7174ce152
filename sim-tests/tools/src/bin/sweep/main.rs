//! Runs many seeds of the campaign, each in its own process, and prints totals.

mod ensemble;
mod failing;
mod seed;
mod sweep;

fn main() -> std::process::ExitCode {
    use clap::Parser as _;
    sweep::main(sweep::Arguments::parse())
}
