//! The address under which a machine is known to the others. Pure.

use crate::address::Address;
use crate::founding::{Answer, Heard};

/// What a machine knows about its address before it starts its servers.
pub(crate) struct Evidence<'a> {
    pub(crate) own: &'a Answer,
    pub(crate) heard: &'a Heard,
    /// The address at which the cluster knows the machine's servers.
    pub(crate) recorded: Option<&'a Address>,
}

impl Evidence<'_> {
    /// The address at which the original of this machine's directory runs, if this is a copy. With
    /// its older log, a copy must not take the original's place.
    pub(crate) fn original(&self) -> Option<&Address> {
        let is_original =
            |it: &Answer| it.machine == self.own.machine && it.start != self.own.start;
        (self.recorded).filter(|at| self.heard.get(at).is_some_and(is_original))
    }

    /// The entry of the list that leads to this machine, or else the recorded address if that still
    /// holds. A listed name that does not answer may just not resolve yet.
    pub(crate) fn address(&self) -> Option<&Address> {
        let leads_here = |at: &Address| self.heard.get(at).map(|it| it.start == self.own.start);
        let list = &self.own.list;
        let holds = |at: &&Address| match list.contains(at) {
            true => leads_here(at).unwrap_or(at.is_name()),
            // A machine that ran alone has recorded loopback, which leads here only from here.
            false => leads_here(at) == Some(true) && at.host != "127.0.0.1",
        };
        let listed = list.iter().find(|at| leads_here(at) == Some(true));
        listed.or(self.recorded.filter(holds))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::founding::Stage;

    fn at(host: &str) -> Address {
        Address::new(host, 7000)
    }

    /// Judges for machine 1 in its start 1. `answers`: hosts, each with its machine and start.
    fn judge(recorded: &str, answers: &[(&str, u128, u64)]) -> (Option<String>, bool) {
        let answer = |machine, start| Answer {
            machine,
            start,
            list: vec![at("a"), at("b"), at("10.0.0.3")],
            stage: Stage::Empty,
            bootstrapped: None,
        };
        let heard = answers.iter().map(|it| (at(it.0), answer(it.1, it.2)));
        let evidence = Evidence {
            own: &answer(1, 1),
            heard: &heard.collect(),
            recorded: Some(&at(recorded)),
        };
        let address = evidence.address().map(Address::to_string);
        (address, evidence.original().is_some())
    }

    #[test]
    fn a_machine_takes_the_name_that_leads_to_it_and_keeps_one_that_does_not_resolve_yet() {
        let name = |recorded, answers| judge(recorded, answers).0;
        assert_eq!(name("a", &[("b", 1, 1)]).as_deref(), Some("b"));
        assert_eq!(name("a", &[("b", 2, 2)]).as_deref(), Some("a"));
        assert_eq!(name("a", &[("a", 2, 2)]), None);
        assert_eq!(name("d", &[("d", 1, 1)]).as_deref(), Some("d"));
        assert_eq!(name("d", &[]), None);
        assert_eq!(name("10.0.0.3", &[("b", 2, 2)]), None);
        assert_eq!(name("127.0.0.1", &[("127.0.0.1", 1, 1)]), None);
    }

    #[test]
    fn a_copy_is_told_from_a_machine_that_has_moved() {
        assert!(judge("a", &[("a", 1, 2), ("b", 1, 1)]).1);
        assert!(!judge("a", &[("a", 2, 2), ("b", 1, 1)]).1);
        assert!(!judge("a", &[("a", 1, 1), ("b", 1, 2)]).1);
    }
}
