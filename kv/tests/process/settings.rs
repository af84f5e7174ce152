//! `kvctl autopilot prefer` and `kvctl leases`. A leader moves only after a minute, so the
//! simulation shows that.

use crate::cluster::{Members, Up};
use crate::machine::turn;
use serde_json::{Value, json};

#[test]
fn a_zone_is_preferred_and_leases_are_turned_on_and_off() {
    let _turn = turn();
    let up = Up::start(1, 1, 1);
    let kvctl = |args: &str| up.kvctl(&Vec::from_iter(args.split(' ')));
    let mut group = Members::new(up.dir.path(), 2, up.ports.base + 21, &up.ctrlers);
    for (server, zone) in group.servers.iter_mut().zip(["a", "b", "c"]) {
        server.args.push(format!("--zone={zone}"));
        server.start();
    }
    up.kvctl(&["join", "--timeout=60", &group.spec()]).ok();
    up.settled();
    let settings = || {
        let status: Value = up.status();
        json!([status["autopilot"]["preferred_zone"], status["leases"]])
    };
    assert_eq!(settings(), json!([null, false]));

    kvctl("autopilot prefer").fails(2, "ZONE");
    kvctl("autopilot prefer b").fails(1, "first run `kvctl autopilot on`");
    kvctl("autopilot on").ok();
    kvctl("autopilot prefer B").fails(1, r#"["a", "b", "c"]"#);
    let said = kvctl("autopilot prefer b").ok();
    assert!(said.contains("keeps leaders in the zone b"), "{said}");
    for args in ["leases on --help", "leases on", "leases status"] {
        assert!(kvctl(args).ok().contains("monotonic"), "{args}");
    }
    assert_eq!(settings(), json!(["b", true]));
    kvctl("autopilot off").ok();
    let status = kvctl("status").ok();
    for part in ["leases are on", "leaders prefer the zone b"] {
        assert!(status.contains(part), "{status}");
    }

    kvctl("autopilot prefer --undo").ok();
    assert!(kvctl("leases off").ok().starts_with("leases are off"));
    assert_eq!(settings(), json!([null, false]));
    group.servers[2].kill();
    kvctl("leases off --timeout=2").fails(4, &group.addresses[2]);
}
