//! What changes and requests cost the state machine of a controller, with 16 384 shards and 10, 100
//! and 1 000 groups of three: `cargo bench -p ctrler --bench scale`. `kv/docs/scale.md` has the
//! estimates for large clusters.
//!
//! The rows are in memory, and there is no log and no network. Times are processor time of the
//! thread, as Linux counts it, so other work on the machine changes them little.

use bytes::Bytes;
use ctrler::history::FULL_EVERY;
use ctrler::machine::{ClusterInfo, Command, CommandV1, Controller, LEVEL};
use ctrler_client::api::{Change, Request, Response};
use ctrler_client::config::{ConfigNum, Group, GroupId};
use ctrler_client::users::{Users, wire};
use raft::machine::{LogPosition, Machine};
use raft::session::Seq;
use raft::store::Rows;
use std::hint::black_box;
use std::time::Duration;
use world::codec::{decode, encode};

const SHARDS: u32 = 16_384;
const GROUPS: [u64; 3] = [10, 100, 1000];
/// Changes of each kind. A multiple of the distance between configurations that are stored whole.
const CHANGES: u64 = 2 * FULL_EVERY;
/// A request is repeated for at least this long.
const LEAST: Duration = Duration::from_millis(100);

/// The name of a figure, and its value.
type Figure = (String, f64);

fn main() {
    let columns = GROUPS.map(measure);
    let heads = GROUPS.map(|groups| format!("{groups:>10}"));
    println!("{:<44}{}", "groups", heads.concat());
    for (row, (name, _)) in columns[0].iter().enumerate() {
        let cell = |column: &Vec<Figure>| match column[row].1 {
            small if small < 10.0 => format!("{small:>10.2}"),
            large => format!("{large:>10.0}"),
        };
        println!("{name:<44}{}", columns.each_ref().map(cell).concat());
    }
}

/// All figures of a cluster that has grown to this size one group at a time.
fn measure(groups: u64) -> Vec<Figure> {
    let mut state = State::new();
    for id in 1..=groups {
        state.change(join(id));
    }
    let mut figures = changes(&mut state, groups);
    figures.extend(after_a_change(&mut state, groups));
    figures.extend(requests(&state));
    figures
}

/// One more group joins and leaves again, and a shard is moved, many times in turn.
fn changes(state: &mut State, groups: u64) -> Vec<Figure> {
    let (mut joins, mut leaves, mut moves) = <(Cost, Cost, Cost)>::default();
    for round in 0..CHANGES {
        joins.add(state, join(groups + 1));
        leaves.add(state, Change::Leave(vec![groups + 1]));

        let shard = (round * 127) as u32 % SHARDS;
        moves.add(state, Change::Move(shard, 1 + round % groups));
    }
    let kinds = [("join", joins), ("leave", leaves), ("move", moves)];
    let figures = kinds.into_iter().flat_map(|(name, cost)| {
        let stored = cost.stored as f64 / CHANGES as f64;
        [
            (format!("{name}, µs"), micros(cost.time, CHANGES)),
            (format!("{name}, bytes stored"), stored),
        ]
    });
    figures.collect()
}

/// What groups ask after a change. Reading a configuration costs more the further it is from one
/// that is stored whole, so this is the mean over all distances.
fn after_a_change(state: &mut State, groups: u64) -> Vec<Figure> {
    const ASKING: u64 = 10;
    let [mut first, mut next, mut behind, mut settled] = [Duration::ZERO; 4];
    for round in 0..FULL_EVERY {
        let latest = state.change(Change::Move(1 + 127 * round as u32, 1 + round % groups));
        let ask = |state: &State, group, after| {
            black_box(state.read(&encode(&Request::Next { group, after })));
        };
        first += timed(|| ask(state, 1, latest - 1));
        next += timed(|| (1..=ASKING).for_each(|group| ask(state, group, latest - 1)));
        behind += timed(|| (1..=ASKING).for_each(|group| ask(state, group, latest - 8)));
        let report = |group| Change::Settled {
            group,
            info: info(group),
            through: latest,
            holds: true,
        };
        settled += timed(|| (1..=ASKING).for_each(|group| _ = state.change(report(group))));
    }
    let each = FULL_EVERY * ASKING;
    let figures = [
        ("Next after a change, first, µs", micros(first, FULL_EVERY)),
        ("Next after a change, others, µs", micros(next, each)),
        ("Next, 8 changes behind, µs", micros(behind, each)),
        ("Settled, µs", micros(settled, each)),
    ];
    figures.map(|(name, time)| (name.to_owned(), time)).into()
}

/// What is asked while nothing changes.
fn requests(state: &State) -> Vec<Figure> {
    let (group, after) = (1, state.latest);
    let next = encode(&Request::Next { group, after });
    // The server puts this query together, from a `Watch`.
    let watch = [b"\xffusers", &encode(&Some(Users::default().change))[..]].concat();
    assert_eq!(state.read(&watch), wire::Response::Unchanged.to_bytes());
    let queries = [
        ("Next, nothing new", next),
        ("Watch, nothing new", watch.into()),
        ("Membership", encode(&Request::Membership(group))),
        ("Query, latest configuration", encode(&Request::Query(None))),
        ("Records", encode(&Request::Records)),
    ];
    let figures = queries.into_iter().flat_map(|(name, query)| {
        let bytes = state.read(&query).len() as f64;
        let time = mean(|| _ = black_box(state.read(black_box(&query))));
        [
            (format!("{name}, µs"), time),
            (format!("{name}, bytes of reply"), bytes),
        ]
    });
    figures.collect()
}

/// The state of one controller, with an open session.
struct State {
    machine: Controller,
    rows: Rows,
    index: u64,
    seq: Seq,
    latest: ConfigNum,
}

impl State {
    fn new() -> State {
        let mut state = State {
            machine: Controller::default(),
            rows: Rows::in_memory(),
            index: 0,
            seq: Seq {
                session: 0,
                seq: 0,
                acked: 0,
            },
            latest: 0,
        };
        let info = ClusterInfo {
            cluster: 1,
            shards: SHARDS,
        };
        state.apply(CommandV1::BootstrapAt(info, LEVEL));
        state.seq.session = match state.apply(CommandV1::Open) {
            Response::Session(session) => session,
            other => panic!("no session: {other:?}"),
        };
        state
    }

    fn apply(&mut self, command: CommandV1) -> Response {
        self.index += 1;
        let at = LogPosition {
            index: self.index,
            term: 1,
            time_ms: self.index,
        };
        let command = Command::encode(command);
        let reply = self.machine.apply(&mut self.rows, at, &command);
        decode(&reply.expect("rows in memory")).expect("a response")
    }

    /// Makes a change, and returns the number of the latest configuration.
    fn change(&mut self, change: Change) -> ConfigNum {
        self.seq.acked = self.seq.seq;
        self.seq.seq += 1;
        self.latest = match self.apply(CommandV1::Write(self.seq, change)) {
            Response::Done(latest) => latest,
            other => panic!("a change is refused: {other:?}"),
        };
        self.latest
    }

    fn read(&self, query: &[u8]) -> Bytes {
        let reply = self.machine.read(&self.rows, 0, query);
        reply.expect("rows in memory")
    }

    /// Bytes of all keys and values.
    fn stored(&self) -> i64 {
        let rows = self.rows.range(b"", b"", usize::MAX, usize::MAX);
        let rows = rows.expect("rows in memory").into_iter();
        rows.map(|(k, v)| (k.len() + v.len()) as i64).sum()
    }
}

/// The sums over the changes of one kind.
#[derive(Default)]
struct Cost {
    time: Duration,
    /// By how many bytes the rows have grown.
    stored: i64,
}

impl Cost {
    fn add(&mut self, state: &mut State, change: Change) {
        let (latest, stored) = (state.latest, state.stored());
        self.time += timed(|| _ = state.change(change));
        self.stored += state.stored() - stored;
        assert_eq!(state.latest, latest + 1, "no configuration was made");
    }
}

/// A group of three, with addresses of 22 bytes.
fn info(id: GroupId) -> Group {
    let address = |node| format!("kv-{id:04}-{node}.example:7000");
    Group {
        servers: (1..=3).map(address).collect(),
        uid: u128::MAX - u128::from(id),
    }
}

fn join(id: GroupId) -> Change {
    Change::Join([(id, info(id))].into())
}

/// The processor time of this thread so far.
fn processor_time() -> Duration {
    // Otherwise the kernel's count is that of its last tick.
    std::thread::yield_now();
    let text = std::fs::read_to_string("/proc/thread-self/schedstat");
    let nanos = text.ok().and_then(|t| t.split(' ').next()?.parse().ok());
    Duration::from_nanos(nanos.expect("this benchmark needs /proc/thread-self/schedstat of Linux"))
}

/// The processor time of some work, without that of reading the count.
fn timed(work: impl FnOnce()) -> Duration {
    let (before, start) = (processor_time(), processor_time());
    work();
    (processor_time() - start).saturating_sub(start - before)
}

/// The microseconds that some work takes, over as many calls as fill [`LEAST`].
fn mean(work: impl Fn()) -> f64 {
    let mut calls = 16;
    loop {
        match timed(|| (0..calls).for_each(|_| work())) {
            time if time >= LEAST => return micros(time, calls),
            _ => calls *= 2,
        }
    }
}

fn micros(time: Duration, calls: u64) -> f64 {
    time.as_secs_f64() * 1e6 / calls as f64
}
