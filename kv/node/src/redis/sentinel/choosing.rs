//! Which proxy port is the master. Pure.
//!
//! Any would do, but clients take another name for a failover, and close their connections. So
//! servers pass their [`Choice`] on, and make a new one only when that master has failed.

use crate::redis::topology::{Candidate, Reach};
use crate::server::peers::Choice;
use std::cmp::Reverse;
use world::clock::{Duration, Instant};

/// For so long a master may be silent. One that refuses connections is not waited for.
pub(super) const SILENCE: Duration = Duration::from_millis(1500);

#[derive(Default)]
pub(super) struct Chooser {
    pub(super) choice: Option<Choice>,
    /// Since when that master has not answered.
    pub(super) missed: Option<Instant>,
}

/// Whether clients can be sent to a server: it takes them, and a majority of its group answers.
pub(super) fn works(one: &Candidate, all: &[Candidate]) -> bool {
    let group = || all.iter().filter(|other| other.place.0 == one.place.0);
    let answering = group()
        .filter(|other| other.reach == Reach::Answers)
        .count();
    one.proxy.is_some()
        && one.reach == Reach::Answers
        && !one.sentinel_state.turns_away
        && 2 * answering > group().count()
}

impl Chooser {
    /// Takes in the result of a check of all servers, which lasted from `began` to `ended`. Returns
    /// the master, unless it has failed and no other server works.
    pub(super) fn choose<'a>(
        &mut self,
        all: &'a [Candidate],
        [began, ended]: [Instant; 2],
    ) -> Option<&'a Candidate> {
        let newest = all
            .iter()
            .map(|one| one.sentinel_state.choice)
            .max()
            .flatten();
        if newest > self.choice {
            (self.choice, self.missed) = (newest, None);
        }
        let master = all.iter().find(|one| {
            self.choice
                .is_some_and(|choice| choice.master.0 == one.place)
        });
        if let Some(master) =
            master.filter(|master| master.proxy.is_some() && !master.sentinel_state.turns_away)
        {
            self.missed = (master.reach != Reach::Answers).then(|| self.missed.unwrap_or(began));
            let is_patient = |since| master.reach == Reach::Silent && ended < since + SILENCE;
            // It may be this server that is cut off from it.
            let vouches = |other: &Candidate| {
                other.place.0 == master.place.0
                    && other.sentinel_state.hears.contains(&master.place.1)
            };
            if self.missed.is_none_or(is_patient) || all.iter().any(vouches) {
                return Some(master);
            }
        }
        let next = all.iter().find(|one| works(one, all))?;
        let epoch = self
            .choice
            .map_or(0, |choice| choice.epoch.saturating_add(1));
        (self.choice, self.missed) = (
            Some(Choice {
                epoch,
                master: Reverse(next.place),
            }),
            None,
        );
        Some(next)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::peers::SentinelState;

    /// The members of one group: `.` answers, `h` also hears the first, `t` turns clients away, `r`
    /// refuses connections, and `s` is silent.
    fn group(letters: &str) -> Vec<Candidate> {
        let member = |(node, letter)| Candidate {
            place: (1, node),
            proxy: Some(String::new()),
            reach: match letter {
                'r' => Reach::Refuses,
                's' => Reach::Silent,
                _ => Reach::Answers,
            },
            sentinel_state: SentinelState {
                turns_away: letter == 't',
                hears: Vec::from_iter((letter == 'h').then_some(1)),
                ..SentinelState::default()
            },
        };
        (1..).zip(letters.chars()).map(member).collect()
    }

    /// The masters after checks that are a second apart; 0 for none.
    fn masters(checks: &str) -> Vec<u64> {
        let (mut chooser, start) = (Chooser::default(), world::clock::now());
        let check = |(second, letters)| {
            let at = start + Duration::from_secs(second);
            chooser
                .choose(&group(letters), [at; 2])
                .map_or(0, |one| one.place.1)
        };
        (0..).zip(checks.split(' ')).map(check).collect()
    }

    #[test]
    fn a_master_stays_until_it_fails_and_its_successor_stays_too() {
        assert_eq!(masters("... .r. ..s .rr"), [1, 1, 1, 1]);
        assert_eq!(masters("... r.. ..."), [1, 2, 2]);
        assert_eq!(masters("... t.. ..."), [1, 2, 2]);
        assert_eq!(
            masters("... s.. s.. ... s.. s.. s.."),
            [1, 1, 1, 1, 1, 1, 2]
        );
        assert_eq!(masters("... sh. sh. sh. rh. r.."), [1, 1, 1, 1, 1, 2]);
        assert_eq!(masters("... rr. ..."), [1, 0, 1]);
    }

    #[test]
    fn the_newest_choice_of_any_server_holds() {
        let (mut all, at) = (group("..."), world::clock::now());
        for (place, epoch, node) in [(0, 4, 3), (1, 4, 2), (2, 3, 1)] {
            let master = Reverse((1, node));
            all[place].sentinel_state.choice = Some(Choice { epoch, master });
        }
        let master = Chooser::default().choose(&all, [at; 2]);
        assert_eq!(master.map(|one| one.place), Some((1, 2)));
    }
}
