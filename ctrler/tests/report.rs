//! The bytes of reports, and their histograms.

use ctrler::report::{
    Activity, Arriving, Backups, Latencies, OldLock, Overload, Report, Request, Response, Tls,
};
use world::codec::encode;

#[test]
fn golden_bytes() {
    let request = Request::Report {
        round_trips: true,
        history_ms: 5,
    };
    for (request, bytes) in [(Request::Clock, &[0, 0][..]), (request, &[0, 1, 1, 5])] {
        assert_eq!(request.to_bytes(), bytes);
        assert_eq!(Request::from_bytes(bytes), Some(request));
    }

    let mut sample = Activity::default();
    sample.reads.record(1, 2, 3);
    sample.writes.record(2, 4, 5);
    sample.failures = 6;
    let mut report = Report::default();
    (report.uptime_ms, report.machine, report.memory) = (7, Some(8), None);
    report.unix_ms = 13;
    report.exposed = vec!["a".into()];
    report.tls = Some(Tls {
        required: true,
        certificate_ends: 1,
        authority_ends: 2,
    });
    report.backups = Some(Backups {
        last: Some(12),
        restoring: false,
    });
    report.syncs.record(4, 8, 9);
    report.round_trips = vec![(2, Ok(10)), (3, Err("b".into()))];
    report.samples = vec![(11, sample)];
    report.arrivals = vec![Arriving {
        shard: 3,
        round: 2,
        received: 14,
        elapsed_ms: 15,
    }];
    report.lock = Some(OldLock {
        age_ms: 16,
        shard: 4,
        home: 1,
    });
    let golden: [&[u8]; 9] = [
        &[0, 2, 26, 7, 1, 8, 0],
        &[1, 1, b'a'],
        &[1, 1, 2, 4],
        &[1, 1, 12, 0],
        &[1, 4, 8, 9],
        &[2, 2, 0, 10, 3, 1, 1, b'b'],
        &[1, 11, 1, 1, 2, 3, 1, 2, 4, 5, 0, 6],
        &[1, 3, 2, 14, 15],
        &[1, 16, 4, 1],
    ];
    for (response, bytes) in [
        (Response::Unknown, vec![0, 0]),
        (Response::Clock(3), vec![0, 1, 6]),
        (Response::Report(Box::new(report)), golden.concat()),
    ] {
        assert_eq!(response.to_bytes(), bytes);
        assert_eq!(Response::from_bytes(&bytes), Some(response));
    }
}

#[test]
fn golden_bytes_of_removal() {
    assert_eq!(Request::Removal.to_bytes(), [0, 11][..]);
    assert_eq!(Response::Removal(true).to_bytes(), [0, 12, 1][..]);
    assert_eq!(Request::Leases.to_bytes(), [0, 12][..]);
    assert_eq!(
        Response::Leases(Default::default()).to_bytes(),
        [0, 13, 0, 0][..]
    );
    assert_eq!(Request::IsShort.to_bytes(), [0, 13][..]);
    assert_eq!(Response::IsShort(true).to_bytes(), [0, 14, 1][..]);
}

#[test]
fn golden_bytes_of_storage_and_transfers() {
    assert_eq!(Request::Storage.to_bytes(), [0, 14][..]);
    let storage = Response::Storage(ctrler::report::Storage {
        reads: 1,
        index_reads: 2,
        read_micros: 3,
        held_ms: 4,
        index_bytes: 5,
        index_limit: 6,
    });
    assert_eq!(storage.to_bytes(), [0, 15, 1, 2, 3, 4, 5, 6][..]);
    assert_eq!(Request::Transfers.to_bytes(), [0, 15][..]);
    let transfers = Response::Transfers(vec![ctrler::report::Transfer {
        node: 2,
        sent: 3,
        bytes: 4,
        bytes_per_second: 5,
    }]);
    assert_eq!(transfers.to_bytes(), [0, 16, 1, 2, 3, 4, 5][..]);
}

#[test]
fn golden_bytes_of_overload() {
    assert_eq!(Request::Overload.to_bytes(), [0, 10][..]);
    let overload = Overload {
        refused: vec![("a".into(), 2)],
        waiting: 3,
        charged: vec![("b".into(), 4)],
        limit: 5,
        memory_wait_ms: 6,
        admitted: vec![("c".into(), 7)],
    };
    let bytes = [0, 11, 1, 1, b'a', 2, 3, 1, 1, b'b', 4, 5, 6, 1, 1, b'c', 7];
    let response = Response::Overload(overload.clone());
    assert_eq!(response.to_bytes(), bytes[..]);
    assert_eq!(Response::from_bytes(&bytes), Some(response));

    // A report keeps the bytes that released builds read.
    let mut report = Report::default();
    report.overload = Some(overload);
    assert_eq!(encode(&report), encode(&Report::default()));
}

#[test]
fn a_quantile_is_of_all_histograms_that_were_added() {
    let (mut all, mut other) = (Latencies::default(), Latencies::default());
    assert_eq!(all.quantile(0.5), None);
    all.record(100, 200, 40);
    other.record(100, 200, 40);
    other.record(1_000, 2_000, 20);
    all.add(&other);
    assert_eq!(all.count(), 100);
    assert_eq!(
        [0.4, 0.9].map(|share| all.quantile(share)),
        [Some(150), Some(1_500)]
    );
}
