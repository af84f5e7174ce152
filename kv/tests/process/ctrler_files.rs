//! The program `ctrler` with a low limit of open files.

use crate::machine::{Ports, TempDir, turn};
use crate::program::{CTRLER, path_of};
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

/// Starts a controller from a shell that sets `limits`. Returns its log until it has started or
/// exited.
#[cfg(unix)]
fn log_with(limits: &str) -> Vec<String> {
    let (ports, data) = (Ports::find(), TempDir::new());
    let port = ports.base;
    let program = path_of(CTRLER).display().to_string();
    let script = format!("{limits}; exec {program} --id 1 --peers 1=127.0.0.1:{port}");
    let mut server = Command::new("sh")
        .args(["-c", &script])
        .env("CTRLER_DATA", data.path())
        .env("RUST_LOG", "info")
        .stderr(Stdio::piped())
        .spawn()
        .expect("a shell");
    let log = BufReader::new(server.stderr.take().expect("piped"));
    let mut lines: Vec<String> = Vec::new();
    for line in log.lines().map_while(Result::ok) {
        let started = line.contains("controller started");
        lines.push(line);
        if started {
            break;
        }
    }
    // It may have exited already.
    let _ = server.kill();
    server.wait().expect("it ends");
    lines
}

#[cfg(unix)]
#[test]
fn connections_leave_files_to_the_disk_and_the_log_says_so() {
    let _turn = turn();
    let said = |lines: &[String]| {
        lines
            .iter()
            .filter(|line| line.contains("fewer clients"))
            .count()
    };
    let few = log_with("ulimit -n 300");
    assert_eq!(said(&few), 1, "{few:#?}");
    let has = |lines: &[String], text| lines.iter().any(|line| line.contains(text));
    assert!(has(&few, "connections=44"), "{few:#?}");
    assert!(has(&few, "controller started"), "{few:#?}");

    // Too low a limit to serve clients: the program says what it needs, and exits.
    let none = log_with("ulimit -n 200");
    assert!(!has(&none, "controller started"), "{none:#?}");
    assert!(has(&none, "may have 200 files open"), "{none:#?}");
    assert!(has(&none, "needs 272"), "{none:#?}");

    // The program raises a soft limit.
    let raised = log_with("ulimit -S -n 300");
    assert_eq!(said(&raised), 0, "{raised:#?}");
    assert!(has(&raised, "controller started"), "{raised:#?}");
}
