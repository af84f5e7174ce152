//! `kvctl manuals`: the manual pages of all programs, made of their help texts.

use clap::{Command, CommandFactory};
use clap_mangen::Man;
use kv_ctl::Failure;
use std::io;
use std::path::Path;

/// Writes a page for each program, and for each of their commands. Creates `dir` if it is absent.
pub fn write(dir: &Path, tools: [Command; 2]) -> Result<(), Failure> {
    let servers = [
        crate::command::Args::command(),
        crate::controller::Flags::command(),
    ];
    let written = std::fs::create_dir_all(dir).and_then(|()| {
        servers.into_iter().chain(tools).try_for_each(|program| {
            let mut program = program.disable_help_subcommand(true);
            // Gives the commands their full names and the global flags.
            program.build();
            pages(dir, &program)
        })
    });
    written.map_err(|error| {
        let dir = dir.display();
        Failure::no(format!("cannot write manual pages to {dir}: {error}"))
    })
}

fn pages(dir: &Path, command: &Command) -> io::Result<()> {
    let page = Man::new(command.clone()).manual("Holdfast");
    let page = page.source(concat!("Holdfast ", env!("CARGO_PKG_VERSION")));
    // An empty argument of the title line is dropped, and the others would move up.
    page.date("\"\"").generate_to(dir)?;
    let mut commands = command.get_subcommands().filter(|one| !one.is_hide_set());
    commands.try_for_each(|command| pages(dir, command))
}
