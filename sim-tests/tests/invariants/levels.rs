//! Stories about feature levels.

use crate::invariants::story::*;
use world::Site;

fn at(group: u64, node: u64, event: Event) -> Reported {
    Reported::Event(Site { group, node }, event)
}

fn level(group: u64, level: u64) -> Reported {
    at(
        group,
        1,
        Event::Level {
            level,
            first: false,
        },
    )
}

/// A cluster of level 4, with a group whose second member reads this level.
fn cluster(reads: u64) -> Vec<Reported> {
    vec![
        at(
            0,
            1,
            Event::Level {
                level: 4,
                first: true,
            },
        ),
        at(1, 2, Event::Build { reads }),
        enter(1, 1),
    ]
}

#[test]
fn i32_a_level_rises_on_request_and_leaves_nobody_behind() {
    let finish = || [at(0, 0, Event::Finish), level(0, 5)];
    holds(with(with(cluster(5), finish()), [level(1, 5)]));
    breaks("I32", with(cluster(5), [level(0, 5)]));
    breaks("I32", with(cluster(5), [level(1, 5)]));
    breaks("I32", with(cluster(4), finish()));
    let goes_back = [at(1, 1, Event::Build { reads: 4 }), level(1, 5)];
    breaks("I32", with(with(cluster(5), finish()), goes_back));
}
