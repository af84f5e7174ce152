//! The bytes of session rows, and their conversion between groups.

use super::*;

fn session(active_ms: i64) -> Session {
    Session {
        last: 300,
        acked: 298,
        active_ms,
        closed: true,
        bytes: 5,
    }
}

/// Rows of released versions must stay readable. A change needs a new variant.
#[test]
fn rows_keep_their_bytes() {
    let golden: [(&[u8], Bytes); 3] = [
        (&[0, 7], encode(&TableRow::V1 { next: 7 })),
        (
            &[0, 0xac, 2, 0xaa, 2, 0x9f, 0x1f, 1, 5],
            encode(&SessionRow::V1(session(-2000))),
        ),
        (&[0, 2, b'h', b'i'], encode(&ReplyRow::V1(b"hi"))),
    ];
    for (expected, encoded) in golden {
        assert_eq!(expected, &encoded[..]);
    }
}

#[test]
fn a_move_carries_ages_not_times() {
    let key = [&[SESSION][..], &9u64.to_be_bytes()].concat();
    let row = encode(&SessionRow::V1(session(10_000)));
    let age = outgoing(&key, &row, 25_000).unwrap();

    // The receiving group has existed for 4 s, and the session was idle for 15 s.
    let arrived = incoming(&key, &age, 4_000).unwrap();
    let SessionRow::V1(arrived) = postcard::from_bytes(&arrived).unwrap();
    assert_eq!(arrived.active_ms, -11_000);
    assert_eq!(arrived.idle_ms(4_000), 15_000);

    // Rows without a time pass unchanged, and an unreadable row is refused.
    assert_eq!(
        outgoing(&[TABLE], b"x", 1).unwrap(),
        Bytes::from_static(b"x")
    );
    assert_eq!(incoming(&key, b"", 1), Err(Refusal::Malformed));
}
