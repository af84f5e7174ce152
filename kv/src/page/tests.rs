//! What can be checked without a browser. `kv/tests/page/check.py` does the rest in one.

use super::*;
use kv_admin::survey::made_up;
use serde_json::{Value, json};

/// 300 servers and 16 384 shards, with two dead members, a group without a leader, and moves. One
/// server has markup for an address.
fn large() -> Value {
    let mut survey = made_up::healthy(99, 16_384);
    for shard in 1_000..1_020 {
        made_up::start_move(&mut survey, shard, 50);
    }
    for (group, node) in [(17, 3), (64, 2), (81, 1), (81, 2)] {
        survey.kill(group, node);
    }
    survey.answer_mut(81, 3).status.leader = None;
    survey.answer_mut(33, 2).clock = Some((2_400, 2_402));
    survey.server_mut(64, 2).address = "<img src=x onerror=alert(1)>:7000".into();
    let findings = diagnose(&survey, Expectations::default());
    view::view(
        &survey,
        &findings,
        Some(&made_up::timeline(99)),
        LEAST_PAUSE,
    )
}

#[test]
fn the_data_of_300_servers_are_small() {
    let view = large();
    assert_eq!(view["groups"].as_array().unwrap().len(), 100);
    assert_eq!(view["groups"][17]["servers"][2]["role"], "down");
    assert_eq!(view["owners"][0], json!([1, 166]));
    assert_eq!(view["moves"][0]["phase"], "frozen");
    assert_eq!(view["plots"]["writes"][149], 99.0 * 2_000.0);
    let text = view.to_string();
    assert!(text.len() < 150_000);
    if let Some(for_browser) = std::env::var_os("PAGE_DATA") {
        std::fs::write(for_browser, text).expect("a file");
    }
}

#[test]
fn the_document_loads_nothing_and_makes_no_markup_of_text() {
    let document = document();
    assert!(document.contains(SCRIPT) && document.contains(STYLE));
    // The name of a namespace is not fetched.
    let document = document.replace("http://www.w3.org/2000/svg", "");
    for part in [
        "://",
        "src=",
        "url(",
        "@import",
        "innerHTML",
        "outerHTML",
        "AdjacentHTML",
    ] {
        assert!(!document.contains(part), "{part}");
    }
}

#[test]
fn a_group_shows_where_its_members_serve_redis_clients() {
    let mut survey = made_up::healthy(1, 2);
    survey.answer_mut(1, 2).redis_proxy = Some("db2:6379".into());
    survey.answer_mut(1, 3).redis = Some("db3:8000".into());
    let view = view::view(&survey, &[], None, LEAST_PAUSE);
    assert_eq!(view["groups"][1]["redis_proxy"], json!(["db2:6379"]));
    assert_eq!(view["groups"][1]["redis_cluster"], json!(["db3:8000"]));
}

#[test]
fn a_shard_that_moves_is_counted_once() {
    let bytes = |survey: &_| {
        let view = view::view(survey, &[], None, LEAST_PAUSE);
        [1, 2].map(|group| view["groups"][group]["bytes"].as_u64().unwrap())
    };
    let mut survey = made_up::healthy(2, 2);
    made_up::start_move(&mut survey, 0, 2);
    let [moving, other] = bytes(&survey);
    made_up::arrive(&mut survey, 0);
    assert_eq!(bytes(&survey), [0, moving + other]);
}

#[test]
fn a_server_shows_its_overload_if_it_reports_that() {
    let mut survey = made_up::healthy(2, 2);
    let overload = ctrler::report::Overload {
        refused: vec![("reads".into(), 1), ("writes".into(), 2)],
        waiting: 4,
        charged: vec![("requests".into(), 10), ("replies".into(), 20)],
        limit: 100,
        memory_wait_ms: 0,
        admitted: vec![("reads".into(), 7)],
    };
    survey.report_mut(1, 1).overload = Some(overload.clone());
    survey.report_mut(2, 1).overload = Some(overload);
    let view = view::view(&survey, &[], None, LEAST_PAUSE);
    let servers = &view["groups"][1]["servers"];
    assert_eq!(servers[0]["work"], json!([4, 3]));
    assert_eq!(servers[0]["charged"], json!([30, 100]));
    assert_eq!(servers[1].get("work"), None);
    let sums = json!({
        "admitted": {"reads": 14},
        "refused": {"reads": 2, "writes": 4},
        "charged": {"replies": 40, "requests": 20},
    });
    assert_eq!(view["admission"], sums);
}

#[test]
fn addresses_that_the_server_learns_after_the_first_viewer_are_asked() {
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = silent.local_addr().unwrap().to_string();
    world::testing::block_on_test(async move {
        let start = |members| Start {
            ctrlers: Vec::new(),
            own: Some((1, members)),
        };
        let mut state = State::default();
        state.refresh(start(Vec::new())).await;
        state.refresh(start(vec![address.clone()])).await;
        let (view, _) = state.cached.unwrap();
        assert_eq!(view["groups"][1]["servers"][0]["address"], address);
    });
}
