//! Explores a scenario: first forwards through all states; then backwards from the end, to check
//! that it can be reached from every state.

use super::group::Fixed;
use super::model::{Action, Core, Model, Network, State};
use super::scenario::Scenario;
use crate::search::{self, Limits, Ordinal, Report, Spent};
use kv_machine::command::Command;
use std::collections::{BTreeMap, HashMap};
use std::time::Duration;
use world::clock::now;

const STUCK: &str = "liveness: even with a working network the newest configuration is \
                     never reached from here, or a migration never completes";

/// The result of exploring a scenario.
#[derive(Clone, Debug)]
pub struct Summary {
    /// The scenario's name.
    pub name: String,
    /// The forward search. Its states include the messages in flight.
    pub report: Report,
    /// Number of states without the messages in flight. The end can be reached from each of them,
    /// unless `broken` says otherwise. `None`: not checked.
    pub cores: Option<usize>,
    /// Distinct states of single groups, and commands that the machine applied to them.
    pub groups: (usize, u64),
    /// Distinct messages.
    pub messages: usize,
    /// Number of steps of each kind. They show that the search reached the interesting cases.
    pub marks: BTreeMap<&'static str, u64>,
    /// Real time of both searches.
    pub took: Duration,
    /// A violation, and the shortest path to it.
    pub broken: Option<(String, String)>,
}

impl std::fmt::Display for Summary {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "{}: {}; {} states of a group, {} commands applied, {} messages; ",
            self.name, self.report, self.groups.0, self.groups.1, self.messages,
        )?;
        if let Some(cores) = self.cores {
            write!(
                f,
                "the end can be reached from all {cores} states without messages; "
            )?;
        }
        write!(f, "{:.1} s in all", self.took.as_secs_f64())?;
        match &self.broken {
            Some((request, way)) => write!(f, "\nBROKEN: {request}\n{way}"),
            None => Ok(()),
        }
    }
}

/// Explores a scenario.
///
/// # Errors
/// The scenario is invalid: see `Script::read`.
pub fn explore(
    scenario: &Scenario,
    limits: Limits,
    progress: impl FnMut(&Report),
) -> Result<Summary, String> {
    let began = now();
    let (model, first) = Model::new(scenario)?;
    let mut walk = Walk {
        model,
        first,
        cores: Vec::new(),
        ids: HashMap::default(),
        marks: BTreeMap::new(),
        wanted: None,
    };
    let report = search::breadth_first(&mut walk, limits, progress);
    let mut broken = report.broken.clone();
    let mut cores = None;
    if broken.is_none() {
        match walk.backwards(limits) {
            Back::All(count) => cores = Some(count),
            Back::TooMany => {}
            Back::Broken(request) => broken = Some((Vec::new(), request)),
            Back::Stuck(core) => {
                walk.wanted = Some(core);
                // Repeats the search to find a shortest path to this state. If the search finds
                // none, it is the first state.
                let again = search::breadth_first(&mut walk, limits, |_| {});
                broken = Some(again.broken.unwrap_or((Vec::new(), STUCK.to_owned())));
            }
        }
    }
    let broken = broken.map(|(way, request)| (request, walk.transcript(&way)));
    Ok(Summary {
        name: scenario.name(),
        report,
        cores,
        groups: (walk.model.groups.len(), walk.model.groups.applications),
        messages: walk.model.messages.len(),
        marks: walk.marks,
        took: began.elapsed(),
        broken,
    })
}

struct Walk {
    model: Model,
    first: State,
    /// States without the messages in flight.
    cores: Vec<Core>,
    ids: HashMap<Core, u32, Fixed>,
    marks: BTreeMap<&'static str, u64>,
    /// A state to report as a violation, because no path leads from it to the end.
    wanted: Option<Core>,
}

enum Back {
    All(usize),
    TooMany,
    Stuck(Core),
    Broken(String),
}

impl search::Model for Walk {
    type State = State;

    fn start(&mut self) -> State {
        let first = self.first;
        self.meet(&first.core);
        first
    }

    /// Nothing is counted: the histories and the writes bound the space.
    fn spent(&self, _: &State) -> Spent {
        Spent::default()
    }

    fn next(&mut self, state: &State, into: &mut Vec<Result<State, String>>) {
        let mut steps = Vec::new();
        self.model.next(state, Network::Keeps, &mut steps);
        for (action, next) in steps {
            *self.marks.entry(self.kind(&action)).or_default() += 1;
            into.push(next.and_then(|next| self.judge(next)));
        }
    }
}

impl Walk {
    /// The number of a state, and whether the state is new.
    fn meet(&mut self, core: &Core) -> (u32, bool) {
        if let Some(id) = self.ids.get(core) {
            return (*id, false);
        }
        let id = self.cores.len() as u32;
        self.cores.push(*core);
        self.ids.insert(*core, id);
        (id, true)
    }

    fn judge(&mut self, state: State) -> Result<State, String> {
        if self.wanted == Some(state.core) {
            return Err(STUCK.to_owned());
        }
        if self.meet(&state.core).1 {
            self.model.check(&state.core)?;
        }
        Ok(state)
    }

    /// Checks that the end can be reached from every state that was seen, if all messages in flight
    /// are lost and the movers continue from there.
    fn backwards(&mut self, limits: Limits) -> Back {
        let mut edges: Vec<(u32, u32)> = Vec::new();
        let mut steps = Vec::new();
        let mut at = 0;
        while at < self.cores.len() {
            // The forward search found all states, unless a limit stopped it.
            if self.cores.len() > 2 * limits.states {
                return Back::TooMany;
            }
            let core = self.cores[at];
            steps.clear();
            if let Err(request) = self.model.forgetful(&core, &mut steps) {
                return Back::Broken(request);
            }
            for (_, next) in steps.drain(..) {
                match next {
                    Ok(next) => edges.push((self.meet(&next.core).0, at as u32)),
                    Err(request) => return Back::Broken(request),
                }
            }
            at += 1;
        }
        edges.sort_unstable();
        let mut good: Vec<bool> = self.cores.iter().map(|c| self.model.at_end(c)).collect();
        let mut work: Vec<u32> = (0..good.len() as u32)
            .filter(|c| good[*c as usize])
            .collect();
        while let Some(to) = work.pop() {
            let from = edges.partition_point(|(t, _)| *t < to);
            for (_, from) in edges[from..].iter().take_while(|(t, _)| *t == to) {
                if !std::mem::replace(&mut good[*from as usize], true) {
                    work.push(*from);
                }
            }
        }
        match good.iter().position(|good| !good) {
            None => Back::All(good.len()),
            // The first one found has the shortest path.
            Some(stuck) => Back::Stuck(self.cores[stuck]),
        }
    }

    fn kind(&self, action: &Action) -> &'static str {
        match action {
            Action::Apply(_, order) => match self.model.groups.command(*order) {
                Command::Write { .. } => "write",
                Command::Enter(_) => "enter",
                Command::Skip(_) => "skip",
                Command::Freeze { .. } => "freeze",
                Command::Install { .. } => "install",
                Command::Turn(turn) if turn.last => "last round",
                Command::Turn(turn) if turn.pass > 0 => "further round",
                Command::Turn(_) => "first round",
                Command::Update { delta, .. } if delta.rows.iter().any(|row| row.1.is_none()) => {
                    "deletion"
                }
                Command::Update { .. } => "update",
                Command::Release { .. } => "release",
                Command::Cancel { .. } => "cancel",
                Command::Redirect { .. } => "redirect",
                Command::Sweep { .. } => "sweep",
                _ => "other",
            },
            Action::Report(_) => "report",
            Action::Ack(_) => "ack",
            Action::Configure => "configure",
            Action::ShutDown(_) => "shut down",
        }
    }

    fn transcript(&mut self, way: &[Ordinal]) -> String {
        let (mut path, mut state) = (Vec::new(), self.first);
        for ordinal in way {
            let mut steps = Vec::new();
            self.model.next(&state, Network::Keeps, &mut steps);
            let Some((action, next)) = steps.into_iter().nth(usize::from(*ordinal)) else {
                break;
            };
            path.push(action);
            match next {
                Ok(next) => state = next,
                Err(_) => break,
            }
        }
        self.model.transcript(self.first, &path)
    }
}
