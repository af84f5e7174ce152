//! The layout of a cluster of `kvctl up`, and what a directory keeps of it.

use kv_ctl::args::DEFAULT_CTRLERS;
use kv_ctl::plan::{Plan, Up};
use std::path::PathBuf;

/// The flags of `up` in a directory "dir", with these changes.
fn up(change: impl Fn(&mut Up)) -> Up {
    let mut up = Up {
        data: PathBuf::from("dir"),
        ..Up::default()
    };
    change(&mut up);
    up
}

#[test]
fn a_plan_has_every_server_once() {
    let plan = Plan::make(&up(|_| ()), None).expect("the defaults");
    let servers = plan.servers();
    assert_eq!(servers.len(), 3 + 2 * 3);
    let mut addresses: Vec<&str> = servers.iter().map(|s| s.address.as_str()).collect();
    addresses.sort_unstable();
    addresses.dedup();
    assert_eq!(addresses.len(), servers.len());
    assert_eq!(plan.ctrlers().join(","), DEFAULT_CTRLERS);

    let member = &servers[3];
    assert_eq!((member.name.as_str(), member.group), ("kv-1-1", 1));
    let line = member.args.join(" ");
    for part in [
        "--peers 1=127.0.0.1:7011,2=127.0.0.1:7012,3=127.0.0.1:7013",
        &format!("--ctrlers {DEFAULT_CTRLERS}"),
        "--listen 127.0.0.1:7011 --exit-with-stdin",
    ] {
        assert!(line.contains(part), "{line}");
    }
}

/// A directory that was made with four groups and seven shards.
fn made() -> Plan {
    let flags = up(|up| (up.groups, up.shards) = (Some(4), Some(7)));
    Plan::make(&flags, None).expect("a new plan")
}

#[test]
fn a_directory_keeps_its_plan_and_refuses_other_flags() {
    let made = made();
    for same in [up(|_| ()), up(|up| up.groups = Some(4))] {
        assert_eq!(Plan::make(&same, Some(made.clone())), Ok(made.clone()));
    }
    for (other, flag) in [
        (up(|up| up.groups = Some(3)), "--groups"),
        (up(|up| up.shards = Some(10)), "--shards"),
        (up(|up| up.replicas = Some(1)), "--replicas"),
        (up(|up| up.ctrlers = Some(1)), "--ctrlers"),
        (up(|up| up.port = Some(8000)), "--port"),
    ] {
        let refused = Plan::make(&other, Some(made.clone())).expect_err("another cluster");
        assert_eq!(refused.matches(flag).count(), 2, "names both: {refused}");
    }
}

#[test]
fn a_directory_with_spares_gets_its_groups_from_them() {
    let made = Plan {
        spares: 3,
        ..made()
    };
    let refused = Plan::make(&up(|up| up.groups = Some(6)), Some(made));
    assert!(refused.expect_err("a group twice").contains("group add"));
}

#[test]
fn a_directory_can_get_more_groups() {
    let made = made();
    let more = up(|up| up.groups = Some(6));
    let grown = Plan::make(&more, Some(made.clone())).expect("two more groups");
    assert_eq!((grown.groups, grown.shards), (6, 7));
    // The servers that exist stay as they are.
    let before = made.servers();
    assert_eq!(before, grown.servers()[..before.len()]);
}

#[test]
fn a_plans_file_is_checked_when_it_is_read() {
    let made = made();
    let text = serde_json::to_string(&made).expect("plain data");
    assert_eq!(Plan::parse(text.as_bytes()), Ok(made));
    assert!(Plan::parse(b"{}").is_err());
    for (from, to, says) in [
        ("\"version\":1", "\"version\":9", "format version 9"),
        ("\"groups\":4", "\"groups\":0", "groups 0"),
        ("\"groups\":4", "\"groups\":101", "groups 101"),
        ("\"replicas\":3", "\"replicas\":12", "replicas 12"),
        ("\"ctrlers\":3", "\"ctrlers\":0", "ctrlers 0"),
        ("\"shards\":7", "\"shards\":0", "shards 0"),
        ("\"port\":7000", "\"port\":65530", "65530"),
    ] {
        let edited = text.replace(from, to);
        assert!(edited != text, "{from}");
        let refused = Plan::parse(edited.as_bytes()).expect_err(to);
        assert!(refused.contains(says), "{refused}");
    }
    let high = Plan::make(&up(|up| up.port = Some(65_530)), None);
    assert!(high.is_err_and(|why| why.contains("65530")));
}
