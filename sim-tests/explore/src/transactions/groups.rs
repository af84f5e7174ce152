//! The states of two groups and the commands for them, each stored once. The machine is loaded
//! from its rows for every command, as after a restart.

use bytes::Bytes;
use kv_client::api::Response;
use kv_client::slot;
use kv_machine::KvMachine;
use kv_machine::command::{Command, Enter};
use kv_machine::plan;
use kv_machine::query::{Answer, PendingWork, PullReply, Query};
use kv_machine::state::to_runs;
use kv_machine::txn::Chore;
use raft::store::Rows;
use raft::{LogPosition, Machine, TypedMachine};
use std::collections::BTreeMap;
use std::rc::Rc;

/// Shards of the cluster. Each has one key.
pub(super) const SHARDS: u32 = 3;
/// The log index of the commands of a move: above that of every message.
const MOVE_INDEX: u64 = 1 << 30;

/// The number of a group's state.
pub(super) type StateId = u32;
/// The number of a command.
pub(super) type Message = u32;

type Stored = (u64, Vec<(Bytes, Bytes)>);

pub(super) fn key(shard: u32) -> Bytes {
    let mut keys = (0u8..=255).map(|n| Bytes::from(vec![n]));
    keys.find(|key| slot::shard(key, SHARDS) == shard)
        .expect("every shard has keys")
}

/// What a read of a shard's key finds in a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Seen {
    Elsewhere,
    Locked,
    Value(Bytes),
}

/// A state of a group.
pub(super) struct State {
    stored: Rc<Stored>,
    open: (KvMachine, Rows),
    /// By shard.
    pub(super) seen: Vec<Seen>,
    /// What its leader does once any time has passed.
    pub(super) chores: Vec<Chore>,
}

fn open(stored: &Stored) -> (KvMachine, Rows) {
    let (group, stored) = stored;
    let (mut machine, mut rows) = (
        KvMachine::new(*group, Default::default()),
        Rows::in_memory(),
    );
    for (key, value) in stored {
        rows.put(key, value).expect("rows in memory");
    }
    machine.load(&rows).expect("its own rows");
    (machine, rows)
}

impl State {
    pub(super) fn answer(&self, query: &Query) -> Answer {
        self.open
            .0
            .read_typed(&self.open.1, 0, query)
            .expect("rows in memory")
    }

    pub(super) fn ask<T: TryFrom<Answer, Error = Answer>>(&self, query: &Query) -> T {
        self.answer(query)
            .try_into()
            .expect("the query's own answer")
    }
}

#[derive(Default)]
pub(super) struct Groups {
    pub(super) states: Vec<State>,
    pub(super) commands: Vec<Command>,
    state_ids: BTreeMap<Rc<Stored>, StateId>,
    messages: BTreeMap<Bytes, Message>,
    applied: BTreeMap<(StateId, Message), (StateId, Rc<Response>)>,
}

impl Groups {
    /// Group 1 has shards 0 and 2, and group 2 has shard 1, each with sessions 1 and 2. `moving` is
    /// about to go to the other group.
    pub(super) fn start(&mut self, group: u64, moving: Option<u32>, level: u32) -> StateId {
        let enter = |num, moved| {
            let owner = |shard| Some(1 + u64::from((shard == 1) != (moved == Some(shard))));
            let (owners, uids) = (to_runs(&[0, 1, 2].map(owner)), vec![(1, 1), (2, 2)]);
            Command::Enter(Enter { num, owners, uids })
        };
        let mut commands = vec![
            Command::Bootstrap { id: group.into() },
            Command::Level { level },
            enter(1, None),
        ];
        commands.extend((0..2 * SHARDS).map(|n| Command::Open { shard: n / 2 }));
        commands.push(enter(2, moving));
        let empty = self.intern((group, Vec::new()));
        commands
            .into_iter()
            .fold(empty, |state, command| self.commit(state, command))
    }

    pub(super) fn message(&mut self, command: Command) -> Message {
        *self.messages.entry(command.to_bytes()).or_insert_with(|| {
            self.commands.push(command);
            self.commands.len() as Message - 1
        })
    }

    fn commit(&mut self, state: StateId, command: Command) -> StateId {
        let message = self.message(command);
        self.apply(state, message).0
    }

    /// No time passes. Each message has a log index of its own, which names its transaction.
    pub(super) fn apply(&mut self, state: StateId, message: Message) -> (StateId, Rc<Response>) {
        if let Some(known) = self.applied.get(&(state, message)) {
            return known.clone();
        }
        let (stored, command) = (
            &self.states[state as usize].stored,
            &self.commands[message as usize],
        );
        let index = match command {
            Command::Step { .. } | Command::Notice { .. } => message.into(),
            _ => MOVE_INDEX,
        };
        let ((mut machine, mut rows), at) = (
            open(stored),
            LogPosition {
                index,
                term: 1,
                time_ms: 0,
            },
        );
        let reply = machine.apply_typed(&mut rows, at, &command.to_bytes());
        let response = Rc::new(reply.expect("the machine goes on").into_response());
        let all = rows
            .range(&[], &[], usize::MAX, usize::MAX)
            .expect("rows in memory");
        let next = self.intern((stored.0, all));
        self.applied
            .insert((state, message), (next, response.clone()));
        (next, response)
    }

    /// The next step of the move: the freeze, or the copy. The frozen copy stays.
    pub(super) fn move_on(
        &mut self,
        mut states: [StateId; 2],
        shard: u32,
        level: u32,
    ) -> Option<[StateId; 2]> {
        let (old, new, num) = (usize::from(shard == 1), usize::from(shard != 1), 2);
        let work: PendingWork = self.states[states[new] as usize].ask(&Query::PendingWork);
        let (from, by) = (
            plan::position(&work, shard, num)?,
            (new as u64 + 1, new as u128 + 1),
        );
        let (group, command) = match self.states[states[old] as usize].ask(&Query::Copy {
            shard,
            num,
            from,
            by,
            level,
        }) {
            PullReply::Freeze => (old, Command::Freeze { shard, num }),
            PullReply::Delta(delta) => (
                new,
                Command::Update {
                    shard,
                    num,
                    delta: delta.into(),
                },
            ),
            other => panic!("a short shard is answered {other:?}"),
        };
        states[group] = self.commit(states[group], command);
        Some(states)
    }

    fn intern(&mut self, stored: Stored) -> StateId {
        if let Some(id) = self.state_ids.get(&stored) {
            return *id;
        }
        let (id, stored) = (self.states.len() as StateId, Rc::new(stored));
        self.state_ids.insert(stored.clone(), id);
        let mut state = State {
            open: open(&stored),
            stored,
            seen: Vec::new(),
            chores: Vec::new(),
        };
        let seen = |shard| match state.answer(&Query::Get {
            shard,
            key: key(shard),
        }) {
            Answer::Timed(_, Response::Value(value)) => Seen::Value(value.unwrap_or_default()),
            Answer::Locked(_) => Seen::Locked,
            _ => Seen::Elsewhere,
        };
        state.seen = (0..SHARDS).map(seen).collect();
        state.chores = state.ask(&Query::Chores(u64::MAX));
        self.states.push(state);
        id
    }
}
