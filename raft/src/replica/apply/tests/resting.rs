//! When a replica counts as idle, and flushes.

use super::*;

#[test]
fn a_trickle_of_entries_puts_off_a_flush_unless_the_disk_is_short() {
    block_on_test(async {
        let (shared, mut applier, _ends) = applier(&disk("a")).await;
        for (index, free, puts_off) in [(1, 1 << 30, true), (2, 8 << 20, false)] {
            shared.space.note(free);
            let due = now();
            applier.idle_at = due;
            applier.entries(vec![committed(index, b"")]).await.unwrap();
            assert_eq!(applier.idle_at > due, puts_off);
        }
    });
}

#[test]
fn nor_does_a_trickle_put_it_off_after_deletions() {
    block_on_test(async {
        let (shared, mut applier, _ends) = applier(&disk("a")).await;
        shared.space.note(1 << 30);
        let due = now();
        (applier.idle_at, applier.most_bytes) = (due, 100 << 20);
        applier.entries(vec![committed(1, b"")]).await.unwrap();
        assert_eq!(applier.idle_at, due);
    });
}

#[test]
fn chores_put_off_no_flush_of_other_entries_and_cause_none() {
    block_on_test(async {
        let (shared, mut applier, _ends) = applier(&disk("a")).await;
        shared.space.note(1 << 30);
        applier.entries(vec![committed(1, b"")]).await.unwrap();
        for (index, puts_off) in [(2, false), (3, true)] {
            let (due, chore) = (now(), committed(index, b"chore"));
            applier.idle_at = due;
            applier.entries(vec![chore]).await.unwrap();
            assert_eq!(applier.idle_at > due, puts_off);
            applier.rest();
        }
    });
}
