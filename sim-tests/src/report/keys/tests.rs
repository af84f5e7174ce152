//! A story of three commands: the first leaves a lock behind, the second waits for it, and the
//! third has another key.

use super::*;
use crate::campaign::record::{Record, Violation};
use crate::campaign::span::key_name;

const KEY: &str = "</script>k";
const HOLDER: u64 = 17_000_000_000_001;

fn span(kind: Kind, machine: &str, from_ms: u64, to_ms: Option<u64>) -> Span {
    Span {
        kind,
        from_us: 1000 * from_ms,
        to_us: to_ms.map(|ms| 1000 * ms),
        machine: machine.into(),
        keys: vec![KEY.into()],
        ..Span::default()
    }
}

pub(crate) fn record() -> Record {
    let command = |name: &str, key: &str, server: &str, span| Span {
        text: format!("{name} {key}"),
        keys: vec![key.into()],
        server: server.into(),
        ..span
    };
    let of = |owner, span| Span {
        owner: Some(owner),
        priority: Some(owner),
        ..span
    };
    let said = |text: &str, span| Span {
        text: text.into(),
        ..span
    };
    let site = Span {
        keys: Vec::new(),
        ..said(
            "txn: it counts as old",
            span(Kind::Site, "kv-3", 1050, Some(1050)),
        )
    };
    let poll = |at| {
        of(
            2,
            said("Queue", span(Kind::Call, "kv-2", at, Some(at + 250))),
        )
    };
    let mut spans = vec![
        command(
            "INCR",
            KEY,
            "kv-1",
            span(Kind::Command, "client-1", 990, Some(1100)),
        ),
        command(
            "DEL",
            "other",
            "kv-1",
            span(Kind::Command, "client-3", 995, Some(1100)),
        ),
        of(HOLDER, span(Kind::Coordinator, "kv-1", 1000, Some(1100))),
        of(HOLDER, span(Kind::Lock, "group 1", 1000, None)),
        site,
        of(
            HOLDER,
            said("Tell Abort", span(Kind::Call, "kv-3", 1050, Some(1060))),
        ),
        command(
            "APPEND",
            KEY,
            "kv-2",
            span(Kind::Command, "client-2", 1200, None),
        ),
        of(2, span(Kind::Coordinator, "kv-2", 1200, None)),
        of(2, said("LockAll", span(Kind::Place, "kv-3", 1250, None))),
    ];
    spans.extend([1250, 1500, 1750].map(poll));
    Record {
        spans,
        end_us: 3_000_000,
        violation: Some(Violation {
            at_us: 3_000_000,
            invariant: "I41".into(),
            message: format!("I41: {KEY:?} is not served"),
        }),
        ..Record::default()
    }
}

fn explained(message: &str) -> Explanation {
    explain(&record().spans, message, 3_000_000)
}

#[test]
fn the_text_has_the_key_the_holder_and_the_cause() {
    let Explanation { text, raft_events } = explained("I41: b\"</script>k\" is not served");
    for part in [
        "1.75 s from 1.250000: T000001 holds \"</script>k\", though its coordinator ended at 1.1",
        "T000001: kv-1 coordinates it from 1.000000 → until 1.100000",
        "for client-1, which at 0.990000 sends to kv-1: INCR </script>k",
        "for client-2, which at 1.200000 sends to kv-2: APPEND </script>k",
        "The history of T000001",
        "1.050000 kv-3      FAULT SITE: txn: it counts as old",
        "2 more like it until 1.750000",
    ] {
        assert!(text.contains(part), "no {part} in\n{text}");
    }
    assert!(!text.contains("client-3") && raft_events == 0, "{text}");
}

#[test]
fn a_message_names_keys_in_several_ways() {
    for (message, keys) in [
        (
            "\"other\" and \"a\\\"b\"".into(),
            "(named by the failure): \"other\"\n",
        ),
        (
            "those with \"</scr\"".into(),
            "(named by the failure): \"</script>k\"\n",
        ),
        (
            format!("secret: {HOLDER} }}"),
            "(named by the failure): \"</script>k\"\n",
        ),
        (
            "a command of 995000 µs".into(),
            "(named by the failure): \"other\"\n",
        ),
        (
            "995000 bytes".into(),
            "(a guess: those of the longest waits): \"</script>k\"\n",
        ),
    ] {
        let text = explained(&message).text;
        assert!(
            text.starts_with(&format!("Keys concerned {keys}")),
            "{message}: {text}"
        );
    }
}

#[test]
fn a_wait_leads_to_the_wait_of_the_one_ahead() {
    let place = |owner, key: &str, from_ms| Span {
        owner: Some(owner),
        priority: Some(owner),
        keys: vec![KEY.into(), key.into()],
        ..span(Kind::Place, "kv-1", from_ms, None)
    };
    let spans = [place(2, "b", 0), place(1, "a", 100), place(3, "c", 2990)];
    let all = Activity::new(&spans, 3_000_000);
    let waits = all.longest_waits(&[&spans[0], &spans[2]], 5).into_iter();
    assert_eq!(Vec::from_iter(waits.flat_map(|it| it.owner)), [2, 1]);
}

#[test]
fn a_failure_of_raft_shows_the_events_of_raft() {
    let Explanation { text, raft_events } = explained("I5: \"other\" is not synced");
    assert_eq!(
        (&text[..], raft_events),
        ("The last events of Raft:\n", RAFT_EVENTS)
    );
}

#[test]
fn a_key_has_the_name_that_its_debug_form_quotes() {
    for key in [&b"plain {1}"[..], b"a\"b\\c\n\0\xff\x1b[2J"] {
        let quoted = format!("{:?}", bytes::Bytes::from(key));
        assert_eq!(format!("b\"{}\"", key_name(key)), quoted);
    }
    assert_eq!(key_name(&[b'k'; 5000]), "k".repeat(100) + "…");
}
