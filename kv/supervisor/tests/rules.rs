//! The real rules, and the obvious ones that they avoid, over numbered answers.

use kv_supervisor::founding::{self, Answer, Decision, Founder, Heard, Obstacle, Stage};
use kv_supervisor::{Address, DEFAULT_PORT};
use rustc_hash::FxHashMap;

/// The most machines in a model.
pub const MACHINES: usize = 4;

/// The id of a directory, never 0. It tells the place of its machine in the list.
pub type Id = u8;
/// The number of an answer in [`Rules`].
pub type Said = u16;
/// The answers of one round, by the places of the machines.
pub type Round = [Option<Said>; MACHINES];

pub fn place(id: Id) -> usize {
    usize::from(id - 1) % MACHINES
}

pub fn address(place: usize) -> Address {
    Address::new(&format!("db{}", place + 1), DEFAULT_PORT)
}

/// A departure from the real rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Variant {
    Real,
    /// An emptied machine that once ran alone starts without a list again.
    OldLine,
    /// Empty machines found without the silent ones, if they are at least so many.
    FoundWith(usize),
    /// The first machine of the list founds alone, when all are empty.
    FirstAlone,
    /// The first founder that is a member opens the cluster.
    OpenEarly,
    /// A founder becomes a member, or abandons, by what it has heard in one round.
    Unchecked,
}

impl Variant {
    fn decide(self, own: &Answer, heard: &Heard) -> Decision {
        let founder = |(address, answer): (&Address, &Answer)| Founder {
            address: address.clone(),
            machine: answer.machine,
        };
        let found = |count| Stage::Founding(heard.iter().take(count).map(founder).collect());
        match (self, founding::decide(own, heard)) {
            (Variant::FoundWith(least), Decision::Wait(Obstacle::Silent(_)))
                if own.stage == Stage::Empty && heard.len() >= least =>
            {
                Decision::Enter(found(MACHINES))
            }
            (Variant::FirstAlone, Decision::Enter(Stage::Founding(founders))) => {
                match founders[0].machine == own.machine {
                    true => Decision::Enter(found(1)),
                    false => Decision::Wait(Obstacle::NoFounder),
                }
            }
            (
                Variant::Unchecked,
                Decision::Enter(Stage::Checked {
                    cluster,
                    founders,
                    is_complete,
                }),
            ) => match is_complete {
                true => Decision::Enter(Stage::Member {
                    cluster,
                    founders,
                    has_peers: true,
                }),
                false => Decision::Abandon,
            },
            (_, decision) => decision,
        }
    }

    fn may_open(self, own: &Answer, heard: &Heard) -> bool {
        let is_early = self == Variant::OpenEarly && own.stage.cluster().is_some();
        is_early || founding::may_open(own, heard)
    }
}

/// What a round makes a machine do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// It enters the stage of this answer.
    Enter(Said),
    Abandon,
    Exit,
    Open,
}

/// Numbers the answers, and calls the rules once for each round that differs.
pub struct Rules {
    pub variant: Variant,
    /// Each answer, and what its machine says after a restart, before it has read its servers.
    answers: Vec<(Answer, Said)>,
    numbers: FxHashMap<Answer, Said>,
    effects: FxHashMap<(Said, Round), Option<Effect>>,
}

impl Rules {
    pub fn new(variant: Variant) -> Rules {
        Rules {
            variant,
            answers: Vec::new(),
            numbers: FxHashMap::default(),
            effects: FxHashMap::default(),
        }
    }

    pub fn answer(&self, said: Said) -> &Answer {
        &self.answers[usize::from(said)].0
    }

    pub fn restarted(&self, said: Said) -> Said {
        self.answers[usize::from(said)].1
    }

    pub fn number(&mut self, answer: Answer) -> Said {
        if let Some(said) = self.numbers.get(&answer) {
            return *said;
        }
        let restarted = answer.bootstrapped.map(|_| {
            self.number(Answer {
                bootstrapped: None,
                ..answer.clone()
            })
        });
        let said = Said::try_from(self.answers.len()).expect("few answers");
        self.numbers.insert(answer.clone(), said);
        self.answers.push((answer, restarted.unwrap_or(said)));
        said
    }

    /// The number of an answer after a change.
    pub fn changed(&mut self, said: Said, change: impl FnOnce(&mut Answer)) -> Said {
        let mut answer = self.answer(said).clone();
        change(&mut answer);
        self.number(answer)
    }

    pub fn effect(&mut self, own: Said, round: Round) -> Option<Effect> {
        if let Some(effect) = self.effects.get(&(own, round)) {
            return *effect;
        }
        let answer = |at: usize| Some((address(at), self.answer(round[at]?).clone()));
        let heard = Heard::from_iter((0..MACHINES).filter_map(answer));
        let effect = match self.variant.decide(self.answer(own), &heard) {
            Decision::Enter(stage) => Some(Effect::Enter(self.changed(own, |it| it.stage = stage))),
            Decision::Abandon => Some(Effect::Abandon),
            Decision::Exit(_) => Some(Effect::Exit),
            Decision::Stay | Decision::Wait(_) => {
                (self.variant.may_open(self.answer(own), &heard)).then_some(Effect::Open)
            }
        };
        self.effects.insert((own, round), effect);
        effect
    }
}
