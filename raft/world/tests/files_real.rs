//! Raising this process's limit of open files.
#![cfg(unix)]

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use world::files::allow_open_files;

#[test]
fn the_soft_limit_is_raised_to_the_hard_limit() {
    let hard = getrlimit(Resource::Nofile).maximum;
    // Only a little lower: other tests run in this process.
    let low = Rlimit {
        current: Some(hard.map_or(4096, |hard| hard - 1)),
        maximum: hard,
    };
    setrlimit(Resource::Nofile, low).unwrap();
    assert_eq!(allow_open_files(), hard);
    assert_eq!(getrlimit(Resource::Nofile).current, hard);
    // Raising it again changes nothing.
    assert_eq!(allow_open_files(), hard);
}
