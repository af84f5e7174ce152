//! The commands that a new user types first print what the manual shows.
//!
//! In a `console` block, a line that begins with `$ ` is a command, and the lines below it are its
//! standard output. A line `…` stands for any lines, and `…` at the end of a line for its rest.

use crate::cluster::Up;
use crate::machine::{restarted, signal, turn};
use crate::program::{KVCTL, bare, path_of, say};
use crate::redis::Redis;
use std::io::{BufRead, Write};

const UP: &str = "cargo run --release --bin kvctl -- up";
/// The first port of `up` without `--port`.
const DEFAULT_PORT: u16 = 7000;

#[test]
fn the_first_block_of_the_readme() {
    follow(include_str!("../../../README.md"));
}

#[test]
fn the_first_page() {
    follow(include_str!("../../docs/start.md"));
}

/// The commands of a page without their comments, each with the lines that it is said to print.
fn commands(page: &str) -> Vec<(&str, Vec<&str>)> {
    let blocks = page.split("```");
    let blocks = blocks.filter_map(|block| block.strip_prefix("console\n"));
    let mut commands = Vec::new();
    for line in blocks.flat_map(str::lines).filter(|line| !line.is_empty()) {
        if let Some(typed) = line.strip_prefix("$ ") {
            let command = typed.split(" # ").next().unwrap_or(typed);
            commands.push((command.trim(), Vec::new()));
        } else {
            let (_, shown) = commands.last_mut().expect("a command comes first");
            shown.push(line);
        }
    }
    commands
}

fn follow(page: &str) {
    let _turn = turn();
    let commands = commands(page);
    assert!(commands.len() > 5, "too few commands: {commands:?}");
    let (first, servers) = &commands[0];
    assert_eq!(*first, UP);
    let up = Up::with_default_shards(2, 3, 3);
    up.settled();
    for (command, shown) in &commands {
        let printed = match command.split(' ').collect::<Vec<_>>()[..] {
            _ if *command == UP => table(&up, servers),
            ["alias", "kvctl=target/release/kvctl"] => String::new(),
            ["kvctl", ..] => kvctl(&up, command),
            ["redis-cli", "-p", port, ref words @ ..] => redis_cli(&up, port, words),
            ["kill", "-9", pid] => {
                let mut rows = servers.iter().filter_map(|line| server(line));
                let row = rows.find(|row| row.1 == pid);
                let (name, _) = row.expect("the page shows the process that it kills");
                signal("KILL", &[up.pids()[name]]);
                String::new()
            }
            _ => panic!("this test cannot run `{command}`"),
        };
        let printed = with_default_ports(&up, &printed);
        let lines: Vec<&str> = printed.lines().filter(|line| !line.is_empty()).collect();
        assert!(
            shows(shown, &lines),
            "`{command}` prints\n{printed}\nand the page shows\n{}",
            shown.join("\n")
        );
    }
}

/// The name and the process id in a row of the table that `up` prints.
fn server(line: &str) -> Option<(&str, &str)> {
    match line.split_whitespace().collect::<Vec<_>>()[..] {
        [name, address, pid, _] if address.contains(':') => Some((name, pid)),
        _ => None,
    }
}

/// What `up` has printed, with the directory and the process ids that the page shows.
fn table(up: &Up, shown: &[&str]) -> String {
    let data = up.data().display().to_string();
    let said = up.said().replace(&data, "./holdfast-data");
    let as_shown = |line: &str| {
        let (name, pid) = server(line)?;
        let mut rows = shown.iter().filter_map(|line| server(line));
        let (_, shown_pid) = rows.find(|row| row.0 == name)?;
        Some(line.replace(&format!(" {pid} "), &format!(" {shown_pid} ")))
    };
    let lines = said.lines().map(|l| as_shown(l).unwrap_or(l.into()));
    lines.collect::<Vec<_>>().join("\n")
}

/// Lets a shell run the line, for its quotes.
fn kvctl(up: &Up, line: &str) -> String {
    let mut shell = bare("sh");
    shell
        .env("KV_CTRLERS", &up.ctrlers)
        .env("KVCTL", path_of(KVCTL));
    let script = format!("kvctl() {{ \"$KVCTL\" \"$@\"; }}\n{line}\n");
    say(shell, script.as_bytes()).ok()
}

/// Sends a command, and returns the reply as `redis-cli` prints it on a terminal.
fn redis_cli(up: &Up, port: &str, words: &[&str]) -> String {
    let port: u16 = port.parse().expect("a port");
    let mut redis = Redis::connect(up.ports.base + (port - DEFAULT_PORT));
    write!(redis.0.get_mut(), "{}\r\n", words.join(" ")).expect("the server reads");
    let kind = restarted(|| Ok(redis.0.fill_buf()?.first().copied()));
    match kind.expect("the server answers") {
        Some(b':') => format!("(integer) {}", redis.reply()),
        Some(b'$') => format!("{:?}", redis.reply()),
        _ => redis.reply(),
    }
}

fn with_default_ports(up: &Up, text: &str) -> String {
    let offsets = [0, 1000, 2000].into_iter().flat_map(|at| at..at + 30);
    offsets.fold(text.into(), |text, offset| {
        let [real, default] = [up.ports.base, DEFAULT_PORT].map(|base| base + offset);
        text.replace(&format!(":{real}"), &format!(":{default}"))
    })
}

/// True if the lines are those that are shown, whatever the widths of their columns.
fn shows(shown: &[&str], lines: &[&str]) -> bool {
    let words = |line: &str| line.split_whitespace().collect::<Vec<_>>().join(" ");
    let same = |shown: &str, line: &str| match shown.strip_suffix('…') {
        Some(start) => words(line).starts_with(&words(start)),
        None => words(line) == words(shown),
    };
    match (shown, lines) {
        ([any, rest @ ..], _) if any.trim() == "…" => {
            (0..=lines.len()).any(|skipped| shows(rest, &lines[skipped..]))
        }
        ([first, rest @ ..], [line, lines @ ..]) => same(first, line) && shows(rest, lines),
        _ => shown.is_empty() && lines.is_empty(),
    }
}
