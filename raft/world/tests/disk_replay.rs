//! In simulation, random numbers and time depend on the seed alone.

use world::testing::block_on_test;

fn draw() -> (Vec<u64>, u128) {
    block_on_test(async {
        let numbers: Vec<u64> = (0..8).map(|_| world::random::random_u64()).collect();
        (numbers, world::random::random_u128())
    })
}

#[test]
fn random_numbers_replay_only_in_simulation() {
    let (first, second) = (draw(), draw());
    assert!(first.0.iter().any(|n| *n != first.0[0]));
    #[cfg(madsim)]
    assert_eq!(first, second);
    #[cfg(not(madsim))]
    assert_ne!(first, second);
}

/// No generator may carry its state from one simulation to the next on the same thread.
#[cfg(madsim)]
#[test]
fn random_numbers_do_not_depend_on_earlier_simulations() {
    let run = |seed| {
        madsim::runtime::Runtime::with_seed_and_config(seed, madsim::Config::default()).block_on(
            async {
                (0..100)
                    .map(|_| world::random::random_u64())
                    .collect::<Vec<_>>()
            },
        )
    };
    let (one, two) = (run(1), run(2));
    assert_ne!(one, two);
    for _ in 0..3 {
        assert_eq!(run(2), two);
        assert_eq!(run(1), one);
    }
}

#[cfg(madsim)]
#[test]
fn the_clock_shows_virtual_time() {
    use world::clock::Duration;
    let real = std::time::Duration::from_secs(60);
    block_on_test(async move {
        let start = world::clock::now();
        tokio::time::sleep(real).await;
        let took = start.elapsed();
        assert!(
            took >= Duration::from_secs(60) && took < Duration::from_secs(61),
            "{took:?}"
        );
    });
}

#[cfg(madsim)]
#[test]
fn events_reach_the_listener_of_the_simulation() {
    use std::{cell::RefCell, rc::Rc};
    use world::Event;
    let seen = Rc::new(RefCell::new(Vec::new()));
    let heard = seen.clone();
    world::observe::sink::listen(Some(Box::new(move |site, event| {
        heard.borrow_mut().push((site, event))
    })));
    let site = world::Site { group: 1, node: 2 };
    block_on_test(async move { world::observe(site, Event::Synced { write: 7 }) });
    world::observe::sink::listen(None);
    world::observe(site, Event::Synced { write: 8 });
    assert_eq!(*seen.borrow(), [(site, Event::Synced { write: 7 })]);
}
