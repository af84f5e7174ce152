use super::*;

const READS: [Kind; 3] = [Kind::Read, Kind::DivisibleRead, Kind::Versions];
const KINDS: [Kind; 5] = [
    Kind::Write,
    Kind::WriteWithValue,
    Kind::Delete,
    Kind::Script,
    Kind::Program,
];
const STOPS: [Stop; 7] = [
    Stop::Unshared,
    Stop::Locked(3),
    Stop::Split,
    Stop::Heavy,
    Stop::Changed,
    Stop::TooNew,
    Stop::Limit,
];

fn work(kind: Kind, span: Span) -> Shape {
    let needs_steps = span != Span::Shard;
    Shape {
        needs_steps,
        ..Shape::new(kind, span)
    }
}

fn view(level: u32, has_sessions: bool) -> View {
    View {
        level,
        has_sessions,
        shares: true,
        is_contended: false,
    }
}

#[test]
fn each_kind_of_work_takes_its_cheapest_route() {
    use {Kind::*, Route::*, Span::*};
    for (kind, span, level, expected) in [
        (Read, Shard, 4, Alone),
        (Read, Groups, 4, Unlocked),
        (Versions, Groups, 4, Parts),
        (Write, Shard, 4, Shared),
        (Write, Group, 3, Shared),
        (Write, Shard, 2, Older),
        (Write, Group, 2, Alone),
        (Write, Groups, 4, Locks),
        (WriteWithValue, Shard, 4, Alone),
        (Delete, Group, 4, Shared),
        (Script, Group, 4, Leader),
        (Script, Shard, 3, Locks),
        (Script, Groups, 4, Locks),
        (Program, Shard, 4, Locks),
    ] {
        let taken = route(work(kind, span), view(level, true));
        assert_eq!(taken, expected, "{kind:?} in a {span:?} at level {level}");
    }
}

#[test]
fn large_work_is_staged_wherever_there_are_locks() {
    for (kind, level) in KINDS
        .into_iter()
        .flat_map(|kind| [2, 3, 4].map(|level| (kind, level)))
    {
        let work = Shape {
            is_large: true,
            ..work(kind, Span::Shard)
        };
        assert_eq!(route(work, view(level, true)) == Route::Staged, level > 2);
    }
}

/// The most routes that some work can still take, whatever stops it.
fn longest(tried: Route, stops: usize, work: Shape, view: View, depth: usize) -> usize {
    assert!(depth < 20, "{work:?} goes in a circle through {tried:?}");
    let after = |stop| {
        let stops = stops + usize::from(matches!(stop, Stop::Locked(_) | Stop::Changed));
        match next(tried, stop, stops, work, view) {
            Next::Take(route) => longest(route, stops, work, view, depth + 1),
            Next::AfterTurn(_) => longest(tried, stops, work, view, depth + 1),
            Next::Refuse => 0,
        }
    };
    1 + STOPS.into_iter().map(after).max().unwrap_or(0)
}

#[test]
fn all_work_ends_after_a_few_routes() {
    for kind in KINDS.into_iter().chain(READS) {
        for span in [Span::Shard, Span::Group, Span::Groups] {
            for view in (2..=kv_redis::level::NEWEST)
                .flat_map(|level| [view(level, false), view(level, true)])
            {
                for (is_large, only_reads) in
                    [(false, false), (false, true), (true, false), (true, true)]
                {
                    let work = Shape {
                        is_large,
                        only_reads,
                        ..work(kind, span)
                    };
                    assert!(longest(route(work, view), 0, work, view, 0) <= 7);
                }
            }
        }
    }
}

#[test]
fn only_del_mget_and_exists_give_up_being_atomic() {
    for kind in KINDS.into_iter().chain(READS) {
        let (work, view) = (work(kind, Span::Groups), view(4, true));
        let in_parts = next(Route::Staged, Stop::Limit, 0, work, view) == Next::Take(Route::Parts);
        assert_eq!(in_parts, matches!(kind, Kind::Delete | Kind::DivisibleRead));
    }
}
