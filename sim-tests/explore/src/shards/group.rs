//! Stores every state of a group, and the effect of every command on it, once.
//!
//! A state consists of the group's rows only. For each command the machine is loaded from them
//! again, as if every member restarted between any two commands.

use super::scenario::{id, info};
use super::session::{Answer, Session};
use bytes::Bytes;
use kv_client::api::{ShardState, ShardStatus};
use kv_machine::command::{Ack, Command};
use kv_machine::keyspace::View;
use kv_machine::member_shared::MemberShared;
use kv_machine::plan::{self, MigrationTask};
use kv_machine::query::{Page, PendingWork, Query, Timed};
use kv_machine::state::{Row, ShardRow};
use kv_machine::{KvMachine, keys};
use kv_redis::Keyspace;
use raft::store::Rows;
use raft::{LogPosition, Machine};
use serde::de::DeserializeOwned;
use std::collections::HashMap;
use std::hash::{BuildHasherDefault, DefaultHasher};
use std::sync::Arc;

/// A hasher without a random seed.
pub type Fixed = BuildHasherDefault<DefaultHasher>;
/// The number of a group's state.
pub type StateId = u32;
/// The number of a command for any group.
pub type OrderId = u32;

/// Most bytes of rows in a delta: two or three rows.
const DELTA_BYTES: usize = 80;

/// A group's copy of a shard.
#[derive(Clone, Debug)]
pub struct Copy {
    pub state: ShardState,
    pub frozen: bool,
    /// The group accepts reads and writes of the shard.
    pub accepts: bool,
    /// The configuration in which this copy arrived.
    pub incarnation: u64,
    /// The number of writes in the copy, if each occurs once and in order; otherwise what is wrong.
    pub found: Result<u8, String>,
}

/// What the machine reports about a state.
pub struct Facts {
    pub pending_work: PendingWork,
    pub tasks: Vec<MigrationTask>,
    /// The copies, as the mover sees them.
    pub statuses: Vec<ShardStatus>,
    /// By shard.
    pub copies: Vec<Option<Copy>>,
    /// Number of rows that belong to no present copy and to none that is to be swept.
    pub stray: usize,
}

/// The result of a command.
#[derive(Clone, Copy, Debug)]
pub struct Applied {
    pub next: StateId,
    pub answer: Answer,
}

struct State {
    group: usize,
    rows: Vec<(Bytes, Bytes)>,
    facts: Facts,
    /// By command.
    applied: Vec<Option<Applied>>,
}

struct Order {
    bytes: Bytes,
    command: Command,
}

/// All states and commands seen.
pub struct Groups {
    sessions: Vec<Session>,
    states: Vec<State>,
    known: HashMap<(usize, u64, u64), Vec<StateId>, Fixed>,
    orders: Vec<Order>,
    ids: HashMap<Bytes, OrderId, Fixed>,
    /// Violations, by the number in `Answer::Broken`.
    pub broken: Vec<String>,
    /// Commands that the machine applied.
    pub applications: u64,
}

fn parse<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    postcard::from_bytes(bytes).map_err(|e| format!("the machine's answer: {e}"))
}

/// The log position of every command. No time passes, and the clocks of the groups differ.
fn at(group: usize) -> LogPosition {
    LogPosition {
        index: 1,
        term: 1,
        time_ms: 10_000_000 * id(group),
    }
}

/// A machine loaded from rows.
struct Open {
    machine: KvMachine,
    rows: Rows,
    time_ms: u64,
}

impl Open {
    fn new(group: usize, stored: &[(Bytes, Bytes)]) -> Result<Open, String> {
        let mut rows = Rows::in_memory();
        for (key, value) in stored {
            rows.put(key, value).map_err(|e| e.to_string())?;
        }
        let mut machine = KvMachine::new(id(group), Arc::new(MemberShared::default()));
        machine.load(&rows).map_err(|e| e.to_string())?;
        if machine.feature_level() >= 3 {
            machine = machine.with_chunk_bytes(DELTA_BYTES);
        }
        Ok(Open {
            machine,
            rows,
            time_ms: at(group).time_ms,
        })
    }

    fn ask<T: DeserializeOwned>(&self, query: &Query) -> Result<T, String> {
        parse(&self.read(query)?)
    }

    fn shard_row(&self, shard: u32) -> Result<ShardRow, String> {
        let row = self.rows.get(&keys::shard(shard));
        let row = row.and_then(|row| ShardRow::from_row(&row.unwrap_or_default()));
        row.map_err(|e| e.to_string())
    }

    fn get(&self, query: &Query) -> Result<kv_client::api::Response, String> {
        parse(&Timed::split(self.read(query)?).1)
    }

    fn read(&self, query: &Query) -> Result<Bytes, String> {
        let answer = self
            .machine
            .read(&self.rows, self.time_ms, &query.to_bytes());
        answer.map_err(|e| e.to_string())
    }
}

impl Groups {
    pub fn new(sessions: Vec<Session>) -> Groups {
        Groups {
            sessions,
            states: Vec::new(),
            known: HashMap::default(),
            orders: Vec::new(),
            ids: HashMap::default(),
            broken: Vec::new(),
            applications: 0,
        }
    }

    /// The state of a new group after its bootstrap and these commands.
    pub fn start(&mut self, group: usize, commands: &[Command]) -> Result<StateId, String> {
        let mut open = Open::new(group, &[])?;
        let uid = Command::Bootstrap {
            id: info(group).uid,
        };
        for command in std::iter::once(&uid).chain(commands) {
            let applied = open
                .machine
                .apply(&mut open.rows, at(group), &command.to_bytes());
            applied.map_err(|e| e.to_string())?;
        }
        self.intern(group, &open.rows)
    }

    pub fn sessions(&self) -> &[Session] {
        &self.sessions
    }

    pub fn len(&self) -> usize {
        self.states.len()
    }

    pub fn facts(&self, state: StateId) -> &Facts {
        &self.states[state as usize].facts
    }

    pub fn group(&self, state: StateId) -> usize {
        self.states[state as usize].group
    }

    pub fn order(&mut self, command: &Command) -> OrderId {
        let bytes = command.to_bytes();
        if let Some(id) = self.ids.get(&bytes) {
            return *id;
        }
        let id = self.orders.len() as OrderId;
        self.ids.insert(bytes.clone(), id);
        self.orders.push(Order {
            bytes,
            command: command.clone(),
        });
        id
    }

    pub fn command(&self, order: OrderId) -> &Command {
        &self.orders[order as usize].command
    }

    /// Sends a query to the machine in this state.
    pub fn ask<T: DeserializeOwned>(&self, state: StateId, query: &Query) -> Result<T, String> {
        let state = &self.states[state as usize];
        Open::new(state.group, &state.rows)?.ask(query)
    }

    /// The result of a command in this state, computed once.
    pub fn apply(&mut self, state: StateId, order: OrderId) -> Applied {
        let known = self.states[state as usize].applied.get(order as usize);
        if let Some(Some(applied)) = known {
            return *applied;
        }
        let applied = self.really_apply(state, order).unwrap_or_else(|reason| {
            self.broken.push(reason);
            Applied {
                next: state,
                answer: Answer::Broken(self.broken.len() as u32 - 1),
            }
        });
        let row = &mut self.states[state as usize].applied;
        if row.len() <= order as usize {
            row.resize(order as usize + 1, None);
        }
        row[order as usize] = Some(applied);
        applied
    }

    fn really_apply(&mut self, state: StateId, order: OrderId) -> Result<Applied, String> {
        self.applications += 1;
        let Order { bytes, command } = &self.orders[order as usize];
        let before = &self.states[state as usize];
        let group = before.group;
        let mut open = Open::new(group, &before.rows)?;
        let mut at = at(group);
        // Its index may name a generation of keys, and each arrival needs another.
        if let Command::Update { num, .. } = command {
            at.index = *num;
        }
        let reply = open.machine.apply(&mut open.rows, at, bytes);
        let reply = reply.map_err(|e| format!("the machine stops: {e}"))?;
        let answer = match command {
            Command::Write { shard, seq, .. } => {
                self.sessions[*shard as usize].judge(seq.seq as u8, &parse(&reply)?)?
            }
            _ => match Ack::from_bytes(&reply) {
                Ack::Done => Answer::Done,
                Ack::Refused(_) => Answer::Refused,
            },
        };
        let was = &before.facts.pending_work;
        // The configuration that the command should start from, and the one it should lead to.
        let (from, to) = match command {
            Command::Enter(enter) if answer == Answer::Done => (enter.num - 1, enter.num),
            Command::Skip(skip) if answer == Answer::Done => (skip.from, skip.to),
            _ => (was.config, was.config),
        };
        let now: PendingWork = open.ask(&Query::PendingWork)?;
        if now.config != to || was.config != from {
            return Err(format!(
                "I15: in configuration {} after {}",
                now.config, was.config
            ));
        }
        let next = self.intern(group, &open.rows)?;
        if answer.changes_nothing() && next != state {
            return Err(format!(
                "a command that was answered {answer:?} changed rows"
            ));
        }
        if self.facts(next).pending_work != now {
            return Err("a member that restarts here has other pending work".to_owned());
        }
        Ok(Applied { next, answer })
    }

    fn intern(&mut self, group: usize, rows: &Rows) -> Result<StateId, String> {
        let stored = rows.range(&[], &[], usize::MAX, usize::MAX);
        let stored = stored.map_err(|e| e.to_string())?;
        let key = (group, rows.digest(), rows.len());
        let same = self.known.entry(key).or_default();
        let found = same
            .iter()
            .find(|id| self.states[**id as usize].rows == stored);
        if let Some(id) = found {
            return Ok(*id);
        }
        let id = self.states.len() as StateId;
        same.push(id);
        let facts = self.look(group, &stored)?;
        self.states.push(State {
            group,
            rows: stored,
            facts,
            applied: Vec::new(),
        });
        Ok(id)
    }

    fn look(&self, group: usize, stored: &[(Bytes, Bytes)]) -> Result<Facts, String> {
        let open = Open::new(group, stored)?;
        let pending_work: PendingWork = open.ask(&Query::PendingWork)?;
        let page: Page = open.ask(&Query::Page)?;
        let mut copies = vec![None; self.sessions.len()];
        let mut live = pending_work.dead.clone();
        for here in &page.shards {
            let session = &self.sessions[here.shard as usize];
            let stored = open.shard_row(here.shard)?;
            live.extend([here.incarnation, stored.generation()].map(|n| (here.shard, n)));
            if stored.has_journal() {
                let journal = keys::journal(page.config, stored.copy_passes.attempt);
                live.push((here.shard, journal));
            }
            let row = |key: &[u8]| {
                let mut view = View::new(&open.rows, here.shard, stored.generation(), 0);
                let value = view.get(&Bytes::copy_from_slice(key));
                value.map_err(|e| format!("{e:?}"))
            };
            let (list, flag) = (row(&session.list)?, row(&session.flag)?);
            let mut found = session.count(list.as_deref(), flag.as_deref());
            // The machine itself must say whether it serves the shard.
            let get = Query::Get {
                shard: here.shard,
                key: session.list.clone(),
            };
            let accepts = match open.get(&get)? {
                kv_client::api::Response::Value(value) if value == list => true,
                kv_client::api::Response::Value(value) => {
                    found = Err(format!("a get finds {value:?}, the rows say {list:?}"));
                    true
                }
                _ => false,
            };
            copies[here.shard as usize] = Some(Copy {
                state: here.state,
                frozen: here.frozen,
                accepts,
                incarnation: here.incarnation,
                found,
            });
        }
        let accounted = |key: &[u8]| keys::copy_of(key).is_some_and(|of| live.contains(&of));
        let first = keys::copy(0, 0);
        let rows = stored.iter().filter(|(key, _)| key[..] >= first[..]);
        Ok(Facts {
            tasks: plan::plan(&pending_work),
            stray: rows.filter(|(key, _)| !accounted(key)).count(),
            pending_work,
            statuses: page.shards,
            copies,
        })
    }
}
