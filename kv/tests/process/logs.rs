//! Logs that cannot be written, and panics.

use crate::cluster::page;
use crate::machine::{Ports, TempDir, turn, until};
use crate::program::{KV, KVCTL, bare, say};
use processes::Process;
use std::fs::File;
use std::io::{self, Write};
use std::process::{Command, Stdio};
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(60);

/// Runs a program whose only server of a group is at `address`, with all its output into `sink`. It
/// must elect a leader and stop cleanly.
fn serves_and_stops(mut command: Command, address: &str, sink: impl Fn() -> Stdio) {
    command.stdin(Stdio::null()).stdout(sink()).stderr(sink());
    let mut program = Process::start(&mut command).expect("it starts");
    until("a leader", PATIENCE, || {
        assert_eq!(program.ended(), None);
        page(address)?.replica.leader
    });
    let ended = program.stop(PATIENCE);
    assert_eq!(ended.and_then(|status| status.code()), Some(0));
}

fn a_server_runs_with(sink: impl Fn() -> Stdio) {
    let (dir, ports) = (TempDir::new(), Ports::find());
    let address = format!("127.0.0.1:{}", ports.base);
    let mut command = bare(KV);
    command
        .args(["--group=1", "--id=1", "--listen", &address])
        .arg(format!("--peers=1={address}"))
        .arg(format!("--ctrlers=127.0.0.1:{}", ports.base + 1))
        .arg("--data")
        .arg(dir.path());
    serves_and_stops(command, &address, sink);
}

fn closed_pipe() -> Stdio {
    io::pipe().expect("a pipe").1.into()
}

#[test]
fn a_server_runs_when_the_disk_of_its_log_is_full() {
    let _turn = turn();
    if cfg!(target_os = "linux") {
        a_server_runs_with(|| File::create("/dev/full").expect("/dev/full").into());
    }
}

#[test]
fn a_server_runs_when_the_pipe_of_its_log_is_closed() {
    let _turn = turn();
    a_server_runs_with(closed_pipe);
}

#[test]
fn a_server_runs_when_nobody_reads_its_log() {
    let _turn = turn();
    let (mut writer, _reader) = std::os::unix::net::UnixStream::pair().expect("a stream");
    writer.set_nonblocking(true).expect("a mode");
    while writer.write(b"x").is_ok() {}
    writer.set_nonblocking(false).expect("a mode");
    a_server_runs_with(|| std::os::fd::OwnedFd::from(writer.try_clone().expect("a copy")).into());
}

#[test]
fn up_runs_when_its_output_is_closed() {
    let _turn = turn();
    let (dir, ports) = (TempDir::new(), Ports::find());
    let mut command = bare(KVCTL);
    command
        .args(["up", "--groups=1", "--replicas=1", "--ctrlers=1"])
        .arg(format!("--port={}", ports.base))
        .arg("--data")
        .arg(dir.path());
    let address = format!("127.0.0.1:{}", ports.base + 11);
    serves_and_stops(command, &address, closed_pipe);
}

/// Runs itself as a child process, which this variable tells where to panic.
#[test]
fn a_panic_anywhere_ends_the_process_unless_it_is_contained() {
    const PLACE: &str = "HOLDFAST_TEST_PANIC";
    let _turn = turn();
    if let Ok(place) = std::env::var(PLACE) {
        std::process::exit(startup::run(async {
            let fail = || panic!("on purpose");
            match place.as_str() {
                "task" => drop(tokio::spawn(async move { fail() }).await),
                "thread" => drop(std::thread::spawn(fail).join()),
                _ => return world::panic::contain(fail),
            }
            Ok(())
        }));
    }
    for (place, code) in [("task", 101), ("thread", 101), ("contained", 1)] {
        let mut command = Command::new(std::env::current_exe().expect("this program"));
        command
            .arg("a_panic_anywhere_ends_the_process")
            .env(PLACE, place);
        let said = say(command, b"");
        assert_eq!(said.code, Some(code), "{place}: {said:?}");
        let last = said.err.lines().last().unwrap_or_default();
        assert!(last.starts_with("error: "), "{place}: {said:?}");
        assert!(last.ends_with("on purpose"), "{place}: {said:?}");
    }
}
