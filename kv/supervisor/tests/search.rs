//! A breadth-first search over the states of the model, with rounds that are not atomic.
//!
//! A round may have begun at any time since its machine last changed. So the search keeps for each
//! machine the answers that the others have given since then. A decision may take any of them from
//! each machine, or none. That covers pauses, lost messages, partitions and machines that are down.
//!
//! A state is skipped if it was reached before with all of its former answers, because whatever can
//! follow it can also follow that one.

use crate::model::{Counts, Finding, Model, State, Step};
use crate::rules::{Effect, Id, MACHINES, Round, Said, Variant, address, place};
use kv_supervisor::founding::Stage;
use rustc_hash::FxHashMap;
use std::collections::BTreeMap;

/// A continuation without faults that takes more turns of each machine counts as stuck.
const TURNS: usize = 30;

/// What a search covers.
#[derive(Clone, Copy, Debug)]
pub struct Bound {
    pub variant: Variant,
    /// The machines in the list.
    pub machines: usize,
    /// So many of them begin without the list, and may get it at any time.
    pub alone: usize,
    /// The search begins with a whole cluster, and not with empty machines.
    pub is_founded: bool,
    pub most: Counts,
}

pub struct Report {
    pub states: usize,
    /// Each violation, and each end of a continuation after at most one wipe, with a shortest
    /// schedule that leads to it.
    pub findings: BTreeMap<Finding, String>,
}

/// The former answers that rounds in progress may hold, each with the place of the asker. Sorted.
type Former = Vec<(u8, Said)>;

struct Node {
    state: State,
    former: Former,
    /// The node before this one, and the machine and the step that led here.
    from: Option<(usize, usize, Step)>,
    /// A later node has this state and more former answers.
    is_covered: bool,
}

struct Search {
    model: Model,
    bound: Bound,
    nodes: Vec<Node>,
    /// The nodes of each state that are not covered.
    seen: FxHashMap<State, Vec<usize>>,
    findings: BTreeMap<Finding, String>,
}

/// Visits every state within the bound, or stops when it has found `sought`.
pub fn search(bound: Bound, sought: Option<Finding>) -> Report {
    let mut search = Search {
        model: Model::new(bound.variant, bound.machines, bound.alone),
        bound,
        nodes: Vec::new(),
        seen: FxHashMap::default(),
        findings: BTreeMap::new(),
    };
    let mut start = search.model.start();
    if bound.is_founded {
        assert_eq!(search.settle(&mut start, true), Finding::Whole);
    }
    search.visit(start, Former::new(), None);
    let mut next = 0;
    while next < search.nodes.len() && sought.is_none_or(|it| !search.findings.contains_key(&it)) {
        if !search.nodes[next].is_covered {
            search.expand(next);
        }
        next += 1;
    }
    Report {
        states: search.nodes.len(),
        findings: search.findings,
    }
}

fn is_subset(part: &Former, all: &Former) -> bool {
    let mut all = all.iter();
    part.iter().all(|wanted| all.any(|it| it == wanted))
}

impl Search {
    fn expand(&mut self, node: usize) {
        let (state, former) = (self.nodes[node].state, self.nodes[node].former.clone());
        let (counts, most) = (state.counts, self.bound.most);
        // A state beyond the bound of abandoned foundings is judged, and not expanded.
        if counts.abandons > most.abandons {
            return;
        }
        for at in self.model.places() {
            let may_empty = match self.model.answer(&state, at).stage {
                Stage::Empty => counts.restarts < most.restarts,
                _ => counts.wipes < most.wipes,
            };
            let acts = self.effects(&state, &former, at).into_iter().map(Step::Act);
            let steps = acts.chain(self.model.server_steps()).chain([Step::List]);
            for step in steps.chain(may_empty.then_some(Step::Empty)) {
                let Some(next) = self.model.step(&state, at, step) else {
                    continue;
                };
                let from = Some((node, at, step));
                self.note_violations(from);
                self.visit(next, self.former(&state, &next, at, &former), from);
            }
        }
    }

    /// What any round in progress can make a machine do.
    fn effects(&mut self, state: &State, former: &Former, at: usize) -> Vec<Effect> {
        let own = state.machines[at].said;
        let mut rounds = vec![Round::default()];
        let is_listed = |at: &usize| self.model.has_list(state, *at);
        for other in self
            .model
            .places()
            .filter(|it| is_listed(it) && is_listed(&at))
        {
            if other == at {
                rounds.iter_mut().for_each(|round| round[at] = Some(own));
                continue;
            }
            let rules = &self.model.rules;
            let is_theirs = |said: &Said| place(rules.answer(*said).machine as Id) == other;
            let held = former.iter().filter(|it| usize::from(it.0) == at);
            let answers = held.map(|it| it.1).filter(is_theirs);
            let answers = answers.chain([state.machines[other].said]);
            let mut answers = Vec::from_iter(answers.flat_map(|it| [it, rules.restarted(it)]));
            answers.sort_unstable();
            answers.dedup();
            let without = rounds.len();
            for said in answers {
                rounds.extend_from_within(..without);
                let with = rounds.iter_mut().rev().take(without);
                with.for_each(|round| round[other] = Some(said));
            }
        }
        let mut effects = Vec::new();
        for round in rounds {
            let effect = self.model.rules.effect(own, round);
            effects.extend(effect.filter(|effect| !effects.contains(effect)));
        }
        effects
    }

    /// The former answers after a step of the machine at `at`.
    fn former(&self, before: &State, after: &State, at: usize, former: &Former) -> Former {
        let (model, said) = (&self.model, before.machines[at].said);
        let has_changed = said != after.machines[at].said;
        let is_added = has_changed && model.has_list(before, at);
        let added = model.places().filter(|_| is_added);
        let mut former = former.clone();
        former.extend(added.map(|asker| (asker as u8, said)));
        let holds: [bool; MACHINES] = std::array::from_fn(|asker| {
            model.places().contains(&asker)
                && !(has_changed && asker == at)
                && model.has_list(after, asker)
                && !model.is_done(after, asker)
        });
        former.retain(|(asker, _)| holds[usize::from(*asker)]);
        former.sort_unstable();
        former
    }

    fn visit(&mut self, state: State, former: Former, from: Option<(usize, usize, Step)>) {
        let (nodes, twins) = (&mut self.nodes, self.seen.entry(state).or_default());
        if twins
            .iter()
            .any(|it| is_subset(&former, &nodes[*it].former))
        {
            return;
        }
        let is_new = twins.is_empty();
        twins.retain(|twin| {
            nodes[*twin].is_covered = is_subset(&nodes[*twin].former, &former);
            !nodes[*twin].is_covered
        });
        twins.push(nodes.len());
        nodes.push(Node {
            state,
            former,
            from,
            is_covered: false,
        });
        if is_new && state.counts.wipes <= 1 {
            for supervisors_first in [true, false] {
                let end = self.settle(&mut state.clone(), supervisors_first);
                self.note_violations(from);
                self.note(end, from);
            }
        }
    }

    /// Continues without faults: all machines get the list, and take turns with fresh and complete
    /// rounds, in one of two orders. A machine that exits stays down.
    fn settle(&mut self, state: &mut State, supervisors_first: bool) -> Finding {
        let model = &mut self.model;
        let mut running = Vec::from_iter(model.places());
        for at in model.places() {
            *state = model.step(state, at, Step::List).unwrap_or(*state);
        }
        if !supervisors_first {
            running.reverse();
        }
        for turn in 0..TURNS {
            let before = (*state, running.len());
            let supervisors_wait = turn == 0 && !supervisors_first;
            for at in running.clone().into_iter().filter(|_| !supervisors_wait) {
                let said = |at: usize| running.contains(&at).then_some(state.machines[at].said);
                let round = std::array::from_fn(said);
                match model.rules.effect(state.machines[at].said, round) {
                    Some(Effect::Exit) => running.retain(|other| *other != at),
                    Some(it) => *state = model.step(state, at, Step::Act(it)).unwrap_or(*state),
                    None => {}
                }
            }
            for step in model.server_steps() {
                for at in &running {
                    *state = model.step(state, *at, step).unwrap_or(*state);
                }
            }
            if !supervisors_wait && before == (*state, running.len()) {
                return model.end(state, &running);
            }
        }
        Finding::Stuck
    }

    fn note_violations(&mut self, from: Option<(usize, usize, Step)>) {
        while let Some(violation) = self.model.violated.pop() {
            self.note(violation, from);
        }
    }

    fn note(&mut self, finding: Finding, from: Option<(usize, usize, Step)>) {
        if self.findings.contains_key(&finding) {
            return;
        }
        let steps = std::iter::successors(from, |(node, ..)| self.nodes[*node].from);
        let mut lines = Vec::from_iter(steps.map(|(_, at, step)| self.words(at, step)));
        lines.reverse();
        self.findings.insert(finding, lines.concat());
    }

    fn words(&self, at: usize, step: Step) -> String {
        let what = match step {
            Step::Act(Effect::Enter(said)) => {
                let stage = &self.model.rules.answer(said).stage;
                let founders = Vec::from_iter(stage.founders().iter().map(|it| it.machine));
                match stage {
                    Stage::Member { cluster, .. } => format!("is a member of {cluster:08x}"),
                    Stage::Founding(_) => format!("founds with the directories {founders:?}"),
                    Stage::Checked { is_complete, .. } => format!("finds complete: {is_complete}"),
                    Stage::Empty => "is empty".to_owned(),
                }
            }
            Step::Act(Effect::Abandon) => "abandons".to_owned(),
            Step::Act(Effect::Exit) => "exits".to_owned(),
            Step::Act(Effect::Open) => "opens its cluster".to_owned(),
            Step::Meet(other) => format!("meets {}", address(other)),
            Step::Learn(_) => "learns the id of its cluster".to_owned(),
            Step::Copy => "gets a copy".to_owned(),
            Step::List => "restarts with the list".to_owned(),
            Step::Empty => "restarts empty".to_owned(),
        };
        format!("  {} {what}\n", address(at))
    }
}
