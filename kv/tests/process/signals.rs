//! The signals that a server ignores, and those that stop it.

use crate::machine::{Ports, TempDir, turn, until};
use crate::program::{CTRLER, KV, Server, say};
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(60);

fn answers(server: &Server) {
    until("it is healthy", PATIENCE, || {
        let mut check = server.command();
        check.arg("--health");
        (say(check, b"").code == Some(0)).then_some(())
    });
}

#[test]
fn servers_outlive_the_signals_that_reload_other_daemons() {
    let _turn = turn();
    let (dir, ports) = (TempDir::new(), Ports::find());
    let [ctrler, member] = [0, 1].map(|n| format!("localhost:{}", ports.base + n));
    // With so little memory, the member executes itself again when it starts.
    let of_member = format!("--id=1 --peers=1={member} --group=1 --ctrlers={ctrler} --memory=128M");
    let of_ctrler = format!("--id=1 --peers=1={ctrler}");
    for (program, flags, stop) in [(CTRLER, of_ctrler, "QUIT"), (KV, of_member, "TERM")] {
        let flags = flags.split(' ').map(str::to_owned).collect();
        let mut server = Server::new(dir.path(), program, program, flags);
        server.start();
        answers(&server);
        for name in ["HUP", "USR1", "USR2", "PIPE", "XFSZ"] {
            processes::signal(name, &[server.pid()]);
            answers(&server);
        }
        processes::signal(stop, &[server.pid()]);
        let status = server.ended_within(PATIENCE);
        assert!(status.is_some_and(|status| status.success()), "{status:?}");
    }
}
