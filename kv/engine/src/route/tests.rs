//! Tests of the routing policy, which is pure.

use super::*;

const READS: [Kind; 3] = [Kind::Read, Kind::DivisibleRead, Kind::Versions];
const KINDS: [Kind; 6] = [
    Kind::Write,
    Kind::WriteWithValue,
    Kind::Delete,
    Kind::Script,
    Kind::Program,
    Kind::Job,
];
/// The retry reasons after which work does not wait and return to an earlier route.
const RETRY_REASONS: [RetryReason; 10] = [
    RetryReason::Unshared,
    RetryReason::Locked(3),
    RetryReason::Met,
    RetryReason::Long,
    RetryReason::Split,
    RetryReason::Heavy,
    RetryReason::Changed,
    RetryReason::NeedsLocks,
    RetryReason::TooNew,
    RetryReason::Limit,
];

fn view(has_sessions: bool) -> SenderView {
    SenderView {
        has_sessions,
        may_share: true,
        may_join_batch: true,
        is_contended: false,
    }
}

#[test]
fn each_kind_of_work_takes_its_cheapest_route() {
    use Kind::{Delete, Program, Read, Script, Versions, Write, WriteWithValue};
    use {Route::*, Span::*};
    for (kind, span, expected) in [
        (Read, Shard, Alone),
        (Read, Groups, Unlocked),
        (Versions, Groups, Parts),
        (Write, Shard, Shared),
        (Write, Group, Shared),
        (Write, Groups, SharedAttempt),
        (Delete, Groups, SharedAttempt),
        (WriteWithValue, Groups, Job),
        (WriteWithValue, Shard, Alone),
        (Delete, Group, Shared),
        (Script, Group, Leader),
        (Script, Groups, Attempt),
        (Program, Shard, Job),
    ] {
        let taken = route(WorkShape::new(kind, span), view(true));
        assert_eq!(taken, expected, "{kind:?} in a {span:?}");
    }
}

#[test]
fn a_job_that_is_expected_to_read_takes_locks_only_after_a_try_without() {
    let reader = |span| WorkShape {
        only_reads: true,
        ..WorkShape::new(Kind::Script, span)
    };
    assert_eq!(route(reader(Span::Groups), view(true)), Route::Unlocked);
    assert_eq!(route(reader(Span::Group), view(true)), Route::Leader);
    for (tried, reason, expected) in [
        (Route::Leader, RetryReason::Split, Route::Unlocked),
        (Route::Leader, RetryReason::Heavy, Route::Unlocked),
        (Route::Unlocked, RetryReason::NeedsLocks, Route::Attempt),
        (Route::Unlocked, RetryReason::Changed, Route::BatchLeader),
    ] {
        let taken = next(tried, reason, reader(Span::Group), view(true));
        assert_eq!(taken, Some(expected), "after {reason:?}");
    }
}

#[test]
fn large_work_is_staged() {
    for kind in KINDS {
        let work = WorkShape {
            is_large: true,
            ..WorkShape::new(kind, Span::Shard)
        };
        assert_eq!(route(work, view(true)), Route::Staged);
    }
}

/// The most routes that some work can still take, whatever its retry reasons are.
fn longest(tried: Route, work: WorkShape, view: SenderView, depth: usize) -> usize {
    assert!(depth < 20, "{work:?} goes in a circle through {tried:?}");
    let routes = RETRY_REASONS
        .into_iter()
        .filter_map(|reason| next(tried, reason, work, view));
    let rest = routes.map(|route| longest(route, work, view, depth + 1));
    1 + rest.max().unwrap_or(0)
}

#[test]
fn all_work_ends_after_a_few_routes() {
    for kind in KINDS.into_iter().chain(READS) {
        for span in [Span::Shard, Span::Group, Span::Groups] {
            for view in [view(false), view(true)] {
                for (is_large, only_reads) in
                    [(false, false), (false, true), (true, false), (true, true)]
                {
                    let work = WorkShape {
                        is_large,
                        only_reads,
                        ..WorkShape::new(kind, span)
                    };
                    assert!(longest(route(work, view), work, view, 0) <= 7);
                }
            }
        }
    }
}

#[test]
fn only_del_mget_and_exists_give_up_being_atomic() {
    for kind in KINDS.into_iter().chain(READS) {
        let (work, view) = (WorkShape::new(kind, Span::Groups), view(true));
        let in_parts = next(Route::Staged, RetryReason::Limit, work, view) == Some(Route::Parts);
        assert_eq!(in_parts, matches!(kind, Kind::Delete | Kind::DivisibleRead));
    }
}

#[test]
fn contended_work_makes_no_attempt_of_its_own() {
    let contended = |shares| SenderView {
        is_contended: true,
        may_share: shares,
        ..view(true)
    };
    for (kind, span, view, expected) in [
        (Kind::Write, Span::Shard, contended(true), Route::Job),
        (Kind::Write, Span::Groups, contended(true), Route::Job),
        (
            Kind::DivisibleRead,
            Span::Groups,
            contended(true),
            Route::Job,
        ),
        (Kind::Read, Span::Shard, contended(true), Route::Alone),
        (
            Kind::Script,
            Span::Group,
            contended(true),
            Route::BatchLeader,
        ),
        (Kind::Job, Span::Groups, contended(false), Route::LocalBatch),
    ] {
        assert_eq!(
            route(WorkShape::new(kind, span), view),
            expected,
            "{kind:?}"
        );
    }
}
