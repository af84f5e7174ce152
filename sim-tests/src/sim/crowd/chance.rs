//! Choices that the seed makes.

use world::random::random_u64;

pub(super) fn one_in(n: u64) -> bool {
    random_u64().is_multiple_of(n)
}

pub(super) fn pick<T: Clone>(all: &[T]) -> T {
    all[random_u64() as usize % all.len()].clone()
}
