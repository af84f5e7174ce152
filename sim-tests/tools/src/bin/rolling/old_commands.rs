//! Runs the commands of the previous release's `kvctl` against a cluster whose upgrade is finished.

use crate::Result;
use crate::cluster::Build::{New, Old};
use crate::cluster::{Access, Cluster, PATIENCE, Server};
use processes::Process;
use std::fs;

/// The checks of `doctor` that judge the machine, or the setting of the run.
const IGNORED: &str = "--ignore=host,tls,certificate,backup,disk,sync,link,clock";
/// The servers share a few cores, so a hold takes longer than elsewhere.
const HOLD: &str = "--max-hold=2s";

/// Every key that the commands write begins with `old:`, and so is none of the load's.
pub fn run(cluster: &mut Cluster) -> Result {
    look(cluster)?;
    read_and_write(cluster)?;
    copy(cluster)?;
    archive(cluster)?;
    administer(cluster)
}

/// Runs a command once, with this standard input. Returns its output without the last line end.
fn once(cluster: &Cluster, args: &[&str], input: &str) -> Result<String> {
    let run = || -> std::result::Result<String, Box<dyn std::error::Error>> {
        let [stdin, stdout, stderr] = ["in", "out", "err"].map(|name| cluster.path(name));
        fs::write(&stdin, input)?;
        let mut command = cluster.kvctl_command(Old);
        command
            .env("KV_TIMEOUT", "60")
            .args(args)
            .stdin(fs::File::open(&stdin)?)
            .stdout(fs::File::create(&stdout)?)
            .stderr(fs::File::create(&stderr)?);
        let status = Process::start(&mut command)?.ended_within(PATIENCE);
        let (out, err) = (fs::read_to_string(stdout)?, fs::read_to_string(stderr)?);
        match status {
            Some(status) if status.success() => Ok(out.trim_end().to_owned()),
            Some(status) => Err(format!("{status}\n{out}{err}").into()),
            None => Err(format!("it still runs after {PATIENCE:?}\n{out}{err}").into()),
        }
    };
    run().map_err(|why| format!("kvctl {}: {why}", args.join(" ")))
}

fn succeeds(cluster: &Cluster, args: &[&str]) -> Result {
    once(cluster, args, "").map(drop)
}

fn prints(cluster: &Cluster, args: &[&str], input: &str, expected: &str) -> Result {
    let (found, command) = (once(cluster, args, input)?, args.join(" "));
    let why = || format!("kvctl {command}: expected {expected:?}, found {found:?}");
    (found == expected).then_some(()).ok_or_else(why)
}

/// These commands are repeated, since an election or a move makes some of them exit with 1.
fn look(cluster: &mut Cluster) -> Result {
    for args in [
        &["status"][..],
        &["status", "--shards"],
        &["status", "--keys"],
        &["doctor", IGNORED],
        &["query"],
        &["member", "list", "0"],
        &["member", "list", "1"],
        &["user", "list"],
        &["autopilot", "status"],
        &["upgrade", "finish"],
    ] {
        cluster.order(Old, args)?;
    }
    Ok(())
}

/// Leaves the keys `old:a` to `old:e`, with the values 4 to 8.
fn read_and_write(cluster: &Cluster) -> Result {
    succeeds(cluster, &["put", "old:a", "1"])?;
    prints(cluster, &["incr", "old:a", "2"], "", "3")?;
    succeeds(cluster, &["cas", "old:a", "3", "4"])?;
    succeeds(cluster, &["put", "--ttl=1h", "old:b", "5"])?;
    succeeds(cluster, &["expire", "old:b", "2h"])?;
    succeeds(cluster, &["persist", "old:b"])?;
    prints(cluster, &["ttl", "old:b"], "", "unlimited")?;
    once(cluster, &["batch"], "put old:c 0\nput old:d 7\n")?;
    let txn = "if old:a = 4\nput old:c 6\nget old:d\n";
    prints(cluster, &["txn"], txn, "old:d\t7")?;
    let both = "old:b\t5\nold:c\t6";
    prints(cluster, &["mget", "old:b", "old:c"], "", both)?;
    prints(cluster, &["scan", "old:d"], "", "old:d")?;
    prints(cluster, &["count", "old:"], "", "4")?;
    let cursor = once(cluster, &["watch", "old:", "--limit=0"], "")?;
    succeeds(cluster, &["put", "old:e", "8"])?;
    let from = format!("--from={cursor}");
    let event = once(cluster, &["watch", "old:", "--limit=1", &from], "")?;
    let why = || format!("kvctl watch: expected the put of old:e, found {event:?}");
    event.ends_with("\told:e\t8").then_some(()).ok_or_else(why)
}

/// Deletes a key, and demands that a command brings it back.
fn restores(cluster: &Cluster, args: &[&str]) -> Result {
    succeeds(cluster, &["delete", "old:a"])?;
    succeeds(cluster, args)?;
    let read = prints(cluster, &["get", "old:a"], "", "4");
    read.map_err(|why| format!("after kvctl {}: {why}", args.join(" ")))
}

fn copy(cluster: &mut Cluster) -> Result {
    let (export, backup) = (&cluster.path("export.jsonl"), &cluster.path("backup"));
    succeeds(cluster, &["export", export, "--prefix=old:"])?;
    restores(cluster, &["import", export])?;
    // The same command continues a backup that has not got its hold.
    cluster.order(Old, &["backup", backup, HOLD])?;
    cluster.order(New, &["backup", "verify", backup])?;
    restores(cluster, &["restore", backup, "--prefix=old:"])
}

fn archive(cluster: &mut Cluster) -> Result {
    let (archive, log) = (&cluster.path("archive"), cluster.path("archiver.log"));
    let mut command = cluster.kvctl_command(Old);
    command.args(["archive", "run", archive, "--plain", "--every=2s", HOLD]);
    let archiver = Process::logging(&mut command, log.as_ref())?;
    let restore = &[
        "archive",
        "restore",
        archive,
        "--plain",
        "--at=latest",
        "--prefix=old:",
    ];
    // A restore fails until the archive has a cut.
    cluster.order(Old, restore)?;
    cluster.order(Old, &["archive", "stop"])?;
    drop(archiver);
    cluster.order(New, &["archive", "verify", archive, "--plain"])?;
    restores(cluster, restore)
}

fn administer(cluster: &mut Cluster) -> Result {
    for args in [
        &["move", "0", "1"][..],
        &["unpin", "0"],
        &["transfer", "0"],
        &["transfer", "1"],
    ] {
        cluster.order(Old, args)?;
    }
    if cluster.access == Access::Secure {
        let file = &cluster.path("password-of-reader");
        succeeds(cluster, &["user", "add", "reader", "--generate", file])?;
        succeeds(cluster, &["user", "grant", "reader", "read=old:"])?;
        succeeds(cluster, &["user", "remove", "reader"])?;
    }
    // In an open cluster, a new server would need the flag --secret-file.
    if cluster.access != Access::Open {
        let server = Server { group: 2, id: 3 };
        cluster.kill(&[server])?;
        let data = cluster.path(&server.to_string());
        fs::remove_dir_all(&data).map_err(|error| format!("{data}: {error}"))?;
        cluster.start(New, server)?;
        cluster.until("the empty server is rejected", |cluster| {
            let members = &cluster.status(Old)?["groups"][1]["members"];
            Ok((0..3).any(|n: usize| members[n]["not_voting"].is_string()))
        })?;
        succeeds(cluster, &["member", "replace", "2", "3"])?;
    }
    Ok(())
}
