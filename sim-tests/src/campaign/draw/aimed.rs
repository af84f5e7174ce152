//! Faults that coverage marks set off.

use super::{CROWDED, Drawing};
use crate::campaign::fault::{Blow, Fault, Strike, Whom};
use crate::campaign::marks::{EXPECTED, is_step};

impl Drawing {
    /// Most marks are rare, so only some of these faults are ever set off.
    pub(super) fn aimed(&mut self) {
        let is_crowded = self.options.focus == CROWDED;
        let count = match self.options.focus.as_str() {
            CROWDED if self.options.families.is_empty() => 0,
            CROWDED => self.draw.pick(&[0, 4, 12]),
            "" if self.options.spared == 0 => self.draw.pick(&[0, 4, 12]),
            _ => 0,
        };
        let steps = Vec::from_iter(EXPECTED.iter().copied().filter(|mark| is_step(mark)));
        for _ in 0..count {
            let mark = match is_crowded && self.draw.percent(60) {
                true => self.draw.pick(&steps),
                false => self.draw.pick(EXPECTED),
            };
            let fault = Fault::AtMark {
                mark: mark.to_owned(),
                nth: self.draw.pick(&[1, 1, 1, 2, 3, 7]),
                strike: if self.draw.percent(60) {
                    self.failover()
                } else {
                    self.stumble()
                },
            };
            let at_ms = self.draw.below(self.busy_ms() / 2);
            self.add(at_ms, self.busy_ms() - at_ms, fault);
        }
    }

    /// Adds barrages, each mostly of one kind, and the time that they take to the load phase.
    pub(super) fn barrages(&mut self) {
        let outages = if self.options.timeout_ms > 0 { 16 } else { 10 };
        let mut all = Vec::new();
        for _ in 0..self.draw.pick(&[1, 1, 2]) {
            let (kind, count): (fn(&mut Drawing) -> Strike, u64) = match self.draw.between(0, 4) {
                0 | 1 => (Drawing::outage, outages),
                2 | 3 => (Drawing::failover, 30),
                _ => (Drawing::stumble, 80),
            };
            let strike = |_| match self.draw.percent(80) {
                true => kind(self),
                false => self.stumble(),
            };
            all.push(Vec::from_iter((0..count).map(strike)));
        }
        let time =
            |strikes: &Vec<Strike>| strikes.iter().map(|strike| strike.ms + 100).sum::<u64>();
        self.options.load_ms += all.iter().map(time).min().unwrap_or(0);
        for strikes in all {
            self.add(0, self.options.load_ms, Fault::Barrage(strikes));
        }
    }

    /// A group is away for longer than a lock lives, than a command waits, or than servers do.
    fn outage(&mut self) -> Strike {
        let down = Blow::Down(self.down());
        let command = match self.options.timeout_ms {
            0 => 3800,
            ms => ms,
        };
        Strike {
            whom: Whom::Group(self.draw.below(self.options.groups + 1)),
            blow: self
                .draw
                .pick(&[Blow::CutOff, Blow::CutOff, Blow::Pause, down]),
            ms: self.draw.pick(&[
                2300, command, command, command, command, command, 10_500, 10_500, 21_000,
            ]) + self.draw.below(command / 5),
        }
    }

    /// A server, or a majority, is away for about the time of an election.
    fn failover(&mut self) -> Strike {
        let (leader, down) = (
            self.draw.below(self.options.groups),
            Blow::Down(self.down()),
        );
        let (itself, leader) = (Whom::Itself, Whom::Leader(leader));
        Strike {
            whom: self
                .draw
                .pick(&[itself, itself, leader, leader, Whom::Peers]),
            blow: self.draw.pick(&[Blow::CutOff, Blow::Pause, down, down]),
            ms: self.draw.pick(&[200, 900, 900, 2500]) + self.draw.below(400),
        }
    }

    /// Something is a little late, which widens races.
    fn stumble(&mut self) -> Strike {
        use Blow::*;
        let leader = Whom::Leader(self.draw.below(self.options.groups));
        let blows = [
            Pause,
            Pause,
            LoseReply,
            BreakReply,
            DelayReply,
            DelayReply,
            DelayRequest,
        ];
        let blow = self.draw.pick(&blows);
        // A request is repeated after a second.
        let most = if blow == DelayRequest { 2500 } else { 200 };
        Strike {
            whom: self.draw.pick(&[Whom::Itself, leader]),
            blow,
            ms: self.draw.between(5, most),
        }
    }
}
