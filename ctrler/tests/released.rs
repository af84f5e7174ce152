//! Users, the autopilot's updates and cancelled moves do what they did in release 0.4.0 at feature
//! level 4, and in 0.5.0 at level 5. The digests were taken from those releases, and never change.

use crate::common::{StateMachine, group, join, leave, settled};
use ctrler::cancel::Step;
use ctrler::machine::{Command, CommandV1, Placement, Update};
use ctrler_client::api::Change;
use ctrler_client::users::patch::Patch;
use ctrler_client::users::{Grant, Right, User, Users};
use raft::store::Rows;
use world::rng::Rng;

const SHARDS: u64 = 12;

/// A machine, with the rows and the reply after each entry.
struct Run {
    state: StateMachine,
    effects: Rows,
    /// Updates of the autopilot, and steps of cancellations, that have changed the rows.
    taken: [u64; 2],
}

impl Run {
    fn note(&mut self, reply: &[u8]) {
        let effect = [&self.state.rows.digest().to_be_bytes()[..], reply].concat();
        let index = self.state.at.index.to_be_bytes();
        self.effects.put(&index, &effect).unwrap();
    }

    /// Returns whether the rows have changed.
    fn apply(&mut self, command: CommandV1) -> bool {
        let before = self.state.rows.digest();
        let reply = self.state.apply_raw(&Command::encode(command));
        self.note(&reply);
        self.state.rows.digest() != before
    }

    fn change(&mut self, change: Change) {
        let response = self.state.change(change);
        self.note(&world::codec::encode(&response));
    }

    fn update(&mut self, rng: &mut Rng) {
        let (id, latest) = (1 + rng.below(6), self.state.config(None).num);
        let shards = vec![rng.below(SHARDS + 1) as u32, rng.below(SHARDS) as u32];
        let placement = match rng.below(3) {
            0 => None,
            1 => Some(Placement::Join(id, group(id))),
            _ => Some(Placement::Place(shards, id, latest - rng.below(5) / 4)),
        };
        let update = Update {
            after: self.taken[0] + rng.below(5) / 4,
            places: rng.below(2) == 0,
            state: format!("state {latest}").into(),
            entries: vec![format!("entry {id}").into(); rng.below(60) as usize],
            placement,
        };
        self.taken[0] += u64::from(self.apply(CommandV1::Autopilot(update.into())));
    }

    /// Removes a user and replaces some others, mostly in the table of the change `table`. Returns
    /// the change that the table has afterwards.
    fn patch(&mut self, rng: &mut Rng, table: u128) -> u128 {
        let (after, change) = (table + u128::from(rng.below(5) / 4), table + 1);
        let mut patch = Patch::between(&users(after, rng.below(4)), &users(change, rng.below(4)));
        patch.by_name.insert(format!("user{}", rng.below(5)), None);
        self.apply(CommandV1::PatchUsers(patch));
        if after == table { change } else { table }
    }

    /// Forgets the cancelled moves of a recent configuration. Returns whether there were any.
    fn forget(&mut self, rng: &mut Rng) -> bool {
        let num = self.state.config(None).num.saturating_sub(rng.below(4));
        let moves = (0..SHARDS as u32).map(|shard| (shard, num));
        self.apply(CommandV1::ForgetCancels(moves.collect()))
    }

    /// Asks to cancel a recent move, and mostly reports that it is cancelled.
    fn cancel(&mut self, rng: &mut Rng) {
        let num = self.state.config(None).num - rng.below(2);
        let [before, then] = [num - 1, num].map(|num| self.state.config(Some(num)).shards);
        let moved = (0..before.len()).find(|shard| before[*shard] != then[*shard]);
        let shard = moved.unwrap_or(0);
        for is_kept in [false, rng.below(4) > 0] {
            let step = Step {
                num,
                keeper: before[shard].unwrap_or(1),
                shards: [shard as u32].into(),
                is_kept,
            };
            self.taken[1] += u64::from(self.apply(CommandV1::Cancel(step)));
        }
    }
}

fn users(change: u128, count: u64) -> Users {
    let mut users = Users::default();
    users.change = change;
    for n in 0..count {
        let grant = Grant::new(Right::Write, format!("app{n}:"));
        let mut user = User::new(Some(format!("hash {change}")), [grant]);
        user.secret = n.into();
        users.by_name.insert(format!("user{n}"), user);
    }
    users
}

/// The log begins at level 4, and rises to `level` after a sixth of it.
fn digests(level: u32, restarts: bool) -> (u64, u64) {
    let mut run = Run {
        state: StateMachine::new(SHARDS as u32),
        effects: Rows::in_memory(),
        taken: [0; 2],
    };
    run.apply(CommandV1::Level(4));
    run.change(join(&[1]));
    run.change(join(&[2]));
    let (rng, mut table, mut forgotten) = (&mut Rng::new(4), 0, 0);
    for turn in 0..600 {
        if level >= 5 && turn >= 100 && turn % 4 == 0 {
            run.apply(CommandV1::Level(level));
            table = run.patch(rng, table);
            forgotten += u32::from(run.forget(rng));
        }
        let (id, latest) = (1 + rng.below(6), run.state.config(None).num);
        match rng.below(8) {
            0 => run.change(join(&[id])),
            1 => run.change(leave(&[id])),
            2 => run.change(Change::Move(rng.below(SHARDS) as u32, id)),
            3 => run.change(settled(id, latest - rng.below(2), rng.below(2) == 0)),
            4 | 5 => run.update(rng),
            6 => run.cancel(rng),
            _ => {
                let after = table + u128::from(rng.below(5) / 4);
                let users = users(table + u128::from(rng.below(4).min(1)), rng.below(4));
                let change = users.change;
                run.apply(CommandV1::Users { after, users });
                table = if after == table { change } else { table };
            }
        }
        if restarts {
            run.state.reload();
        }
    }
    assert!(run.taken.iter().all(|n| *n > 30), "{:?}", run.taken);
    assert!(level < 5 || forgotten > 5, "{forgotten}");
    (run.state.rows.digest(), run.effects.digest())
}

#[test]
fn the_commands_of_level_4_do_what_they_did_in_the_release() {
    for restarts in [false, true] {
        assert_eq!(
            digests(4, restarts),
            (0xd9dc08e8f88d09c1, 0x3cb54a1520faa58b)
        );
    }
}

#[test]
fn the_commands_of_level_5_do_what_they_did_in_the_release() {
    for restarts in [false, true] {
        assert_eq!(
            digests(5, restarts),
            (0xa6f92eb1b17dde80, 0xb8641a9d46d32aa5)
        );
    }
}
