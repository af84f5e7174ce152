//! Fetches the rows of one shard from its old owner, in their order.
//!
//! A plain request names the position at which its rows begin, so it waits for the answer before
//! it. Each copy pass begins with one. From level 6 on, the rest of the pass is a *stream*: the old
//! owner remembers the position, and a whole window of requests is under way. Whatever goes wrong
//! with a stream only ends it, and a plain request for the first missing row follows.

use super::window::{Place, Stage};
use super::work::Work;
use ctrler_client::config::{ConfigNum, GroupId, ShardId};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use kv_machine::command::Command;
use kv_machine::copy_passes::Position;
use kv_machine::plan;
use kv_machine::wire::moves::{MoveReply, MoveRequest};
use kv_redis::level::STREAMED_MOVES;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use tracing::warn;
use world::Boxed;

/// A shard that moves here, and its old owner.
#[derive(Clone)]
pub(super) struct Source {
    pub(super) work: Arc<Work>,
    pub(super) shard: ShardId,
    pub(super) num: ConfigNum,
    pub(super) from: GroupId,
}

/// Rows that have arrived.
struct Answer {
    /// The commands that store them: one or more.
    commands: Vec<Command>,
    _place: Place,
}

/// How a request has ended.
enum Outcome {
    Plain(Result<Answer, String>),
    /// An answer of a stream, which begins at this position.
    Streamed(Position, Answer),
    /// The stream brings no more rows.
    Ended,
    /// The old owner's release has no streams.
    Unknown,
}

/// The position after these commands, if their copy pass goes on there.
fn within_pass(commands: &[Command]) -> Option<Position> {
    let next = commands.last().and_then(plan::next_position);
    next.filter(plan::may_ask_early)
}

impl Source {
    async fn ask(&self, request: MoveRequest) -> Result<MoveReply, String> {
        let peers = &self.work.mover.peers;
        (peers.ask(self.work.me(), self.from, self.num, request)).await
    }

    /// Fetches the rows at a position. Returns the commands that store them: one or more.
    async fn fetch(&self, position: Position) -> Result<Vec<Command>, String> {
        let (mover, shard, num, from) = (&self.work.mover, self.shard, self.num, self.from);
        let asked = plan::request(shard, position.clone(), mover.shared.level());
        let answer = self.ask(asked.clone()).await;
        if mover.is_lost(&answer, shard, from, num).await {
            warn!(
                group = mover.group,
                shard, from, "its rows had arrived, and were lost with the majority of this group"
            );
            return Ok(vec![plan::salvage(shard, num, position)]);
        }
        let answer = answer?;
        let said = match &answer {
            MoveReply::Malformed => "its owner has not risen from feature level 2",
            MoveReply::NotYet => "its owner has not entered the configuration",
            MoveReply::Gone => "its owner does not have it",
            MoveReply::Refused(why) => return Err(why.clone()),
            _ => "its owner cannot send it now",
        };
        let commands = Some(plan::answered(&asked, num, answer));
        commands
            .filter(|all| !all.is_empty())
            .ok_or_else(|| said.to_owned())
    }

    async fn plain(self, position: Position, mut place: Place) -> Outcome {
        let fetched = self.fetch(position).await;
        // Its time may include a commit of the old owner.
        place.finish(false);
        Outcome::Plain(fetched.map(|commands| Answer {
            commands,
            _place: place,
        }))
    }

    async fn streamed(self, stream: u64, from: Position, mut place: Place) -> Outcome {
        let asked = MoveRequest::CopyOn {
            shard: self.shard,
            from,
            level: self.work.mover.shared.level(),
            stream,
        };
        let commands = match self.ask(asked.clone()).await {
            Ok(MoveReply::Malformed) => return Outcome::Unknown,
            Ok(answer) => plan::answered(&asked, self.num, answer),
            Err(_) => Vec::new(),
        };
        let Some(Command::Update { delta, .. }) = commands.first() else {
            return Outcome::Ended;
        };
        let begins = delta.from.clone();
        place.finish(within_pass(&commands).is_some());
        let answer = Answer {
            commands,
            _place: place,
        };
        Outcome::Streamed(begins, answer)
    }
}

/// See the module. Each request and each answer in it has a place in the window of its old owner.
pub(super) struct Fetcher {
    source: Source,
    /// The position that follows `ready`. `None`: all rows have arrived.
    next: Option<Position>,
    requests: FuturesUnordered<Boxed<'static, Outcome>>,
    /// Answers that have overtaken the one at `next`, by their positions.
    early: BTreeMap<Position, Answer>,
    /// Answers that may be committed, in their order.
    ready: VecDeque<Answer>,
    /// The stream that further requests continue.
    stream: Option<u64>,
    /// False once the old owner has not understood a request of a stream.
    has_streams: bool,
}

impl Fetcher {
    pub(super) fn new(source: Source, position: Position) -> Fetcher {
        Fetcher {
            source,
            next: Some(position),
            requests: FuturesUnordered::new(),
            early: BTreeMap::new(),
            ready: VecDeque::new(),
            stream: None,
            has_streams: true,
        }
    }

    pub(super) fn has_answer(&self) -> bool {
        !self.ready.is_empty()
    }

    /// The commands of the next answer.
    pub(super) fn take_answer(&mut self) -> Option<Vec<Command>> {
        self.ready.pop_front().map(|answer| answer.commands)
    }

    /// Begins the requests that may leave now. `is_committed`: all answers that were taken are.
    /// `check` can forbid a plain request, which may freeze the shard.
    pub(super) fn request(
        &mut self,
        is_committed: bool,
        check: impl FnOnce() -> Result<(), String>,
    ) -> Result<(), String> {
        let Some(next) = &self.next else {
            return Ok(());
        };
        if self.requests.is_empty() && !self.early.is_empty() {
            world::mark!("round: a stream has a gap");
            self.early.clear();
            self.stream = None;
        }
        let (windows, stage) = (&self.source.work.windows, Stage::Fetch(self.source.from));
        let mut is_idle = self.requests.is_empty() && self.ready.is_empty();
        if let Some(stream) = self.stream {
            while let Some(place) = windows.enter(stage, std::mem::take(&mut is_idle)) {
                if !self.requests.is_empty() {
                    world::mark!("round: several requests are under way");
                }
                let request = self.source.clone().streamed(stream, next.clone(), place);
                self.requests.push(Box::pin(request));
            }
        } else if is_idle
            && (is_committed || plan::may_ask_early(next))
            && let Some(place) = windows.enter(stage, true)
        {
            check()?;
            let request = self.source.clone().plain(next.clone(), place);
            self.requests.push(Box::pin(request));
        }
        Ok(())
    }

    /// Waits until a request ends; for ever if none is under way. It may be cancelled.
    pub(super) async fn receive(&mut self) -> Result<(), String> {
        let Some(outcome) = self.requests.next().await else {
            return std::future::pending().await;
        };
        match outcome {
            Outcome::Plain(answer) => {
                let answer = answer?;
                let is_pass = within_pass(&answer.commands).is_some_and(|next| next.attempt > 0);
                let level = self.source.work.mover.shared.level();
                let streams = is_pass && self.has_streams && level >= STREAMED_MOVES;
                self.stream = streams.then(world::random::random_u64);
                self.accept(answer);
            }
            Outcome::Streamed(begins, answer) => {
                // A member that has become the old owner's leader sends some rows again.
                if self.next.as_ref().is_some_and(|next| *next <= begins) {
                    self.early.insert(begins, answer);
                }
                while let Some(answer) = self.next.as_ref().and_then(|at| self.early.remove(at)) {
                    self.accept(answer);
                }
            }
            Outcome::Ended => self.stream = None,
            Outcome::Unknown => (self.stream, self.has_streams) = (None, false),
        }
        Ok(())
    }

    /// Takes in the answer that begins at `next`.
    fn accept(&mut self, answer: Answer) {
        self.next = answer.commands.last().and_then(plan::next_position);
        match self.next.as_ref().filter(|next| plan::may_ask_early(next)) {
            Some(next) => self.early.retain(|begins, _| begins >= next),
            None => {
                self.stream = None;
                self.requests.clear();
                self.early.clear();
            }
        }
        self.ready.push_back(answer);
    }
}
