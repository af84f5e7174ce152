//! The manual names every command of `kvctl` and of the ports for clients of Redis.

use clap::{Subcommand, ValueEnum};
use kv_admin::diagnosis::Check;
use kv_ctl::args::Command;
use std::collections::BTreeSet;

const KVCTL: &str = include_str!("../../docs/kvctl.md");
const REDIS: &str = include_str!("../../docs/redis.md");

/// The words in `code` in the first column of a section's tables. None may be there twice.
fn listed(page: &str, section: &str) -> BTreeSet<String> {
    let (_, rest) = page.split_once(section).expect("the section exists");
    let text = rest.split("\n## ").next().unwrap_or_default();
    let rows = text.lines().filter_map(|line| line.strip_prefix("| "));
    let mut names = BTreeSet::new();
    for row in rows {
        let cell = row.split(" | ").next().unwrap_or_default();
        for name in cell.split('`').skip(1).step_by(2) {
            assert!(names.insert(name.to_lowercase()), "{name} is there twice");
        }
    }
    names
}

#[test]
fn every_redis_command_is_described_and_no_other() {
    let commands = kv_redis::table::COMMANDS.iter();
    let known: BTreeSet<String> = commands.map(|command| command.name.into()).collect();
    assert_eq!(listed(REDIS, "\n## Commands\n"), known);
}

#[test]
fn every_command_of_kvctl_is_described() {
    let commands = Command::augment_subcommands(clap::Command::new("kvctl"));
    let listed = listed(KVCTL, "\n## Commands\n");
    for command in commands.get_subcommands() {
        let name = command.get_name();
        assert!(listed.contains(name), "{name} is missing");
    }
}

#[test]
fn the_manual_lists_every_check() {
    let manual = include_str!("../../docs/doctor.md");
    for check in Check::value_variants() {
        let name = check.to_possible_value().unwrap().get_name().to_owned();
        assert_eq!(serde_json::to_value(check).unwrap(), name);
        assert!(manual.contains(&format!("| `{name}` |")), "{name}");
    }
}
