//! Faults that a coverage mark sets off.

use super::{Nemesis, Running, ms};
use crate::campaign::fault::{Blow, Down, Member, Strike, Target, Whom};
use crate::campaign::marks::is_step;
use crate::sim::campaign::network::{self, Cut};
use crate::sim::campaign::view;
use crate::sim::conditions::{AFTER_A_CRASH, AFTER_SILENCE, Trouble};
use crate::sim::faults::between;
use crate::sim::nodes::Key;
use crate::sim::trace::now_us;
use std::collections::BTreeMap;
use tokio::time::{sleep, timeout};
use world::net::Kind;
use world::net::inject::Verdict;
use world::random::random_u64;
use world::sync::lock;

/// About so many steps pass between two strikes of a barrage.
const STEPS_BETWEEN: u64 = 40;

impl Nemesis {
    pub(super) async fn at_mark(
        &self,
        running: &Running<'_>,
        mark: &str,
        nth: u64,
        strike: Strike,
    ) {
        let wanted = mark.to_owned();
        let mut reached = view::marks(move |mark| mark == wanted);
        let last = async {
            for _ in 1..nth {
                reached.recv().await;
            }
            reached.recv().await
        };
        if let Ok(Some((mark, server))) = timeout(running.long, last).await {
            self.strike(running, mark, server, strike).await;
        }
    }

    /// Each hit of a step sets off the next strike with a chance that falls with the hits of that
    /// step. So all steps are struck about equally often, and rare ones nearly whenever they come.
    pub(super) async fn barrage(&self, running: &Running<'_>, strikes: &[Strike]) {
        let (since, mut reached) = (world::clock::now(), view::marks(is_step));
        let (mut hits, mut total) = (BTreeMap::<&str, u64>::new(), 0);
        let mut count = |mark| {
            let own = *hits.entry(mark).and_modify(|own| *own += 1).or_insert(1);
            total += 1;
            random_u64() % (STEPS_BETWEEN * own * hits.len() as u64) < total
        };
        for strike in strikes {
            while let Ok((mark, _)) = reached.try_recv() {
                count(mark);
            }
            loop {
                let left = running.long.saturating_sub(since.elapsed());
                let Ok(Some((mark, server))) = timeout(left, reached.recv()).await else {
                    return;
                };
                if count(mark) {
                    // In half of the cases, what the step has sent gets a little way.
                    if random_u64().is_multiple_of(2) {
                        sleep(between(0, 2 * self.plan.options.latency_ms.1)).await;
                    }
                    break self.strike(running, mark, server, *strike).await;
                }
            }
        }
    }

    /// Strikes after a server has reached a mark. That has a band of its own in the timeline.
    async fn strike(&self, running: &Running<'_>, mark: &str, server: Key, strike: Strike) {
        let (hit, long) = (self.victims(server, strike.whom), ms(strike.ms));
        let band = self.begin_band(running.number, running.fault, &hit);
        lock(&self.bands)[band].text = format!("{strike:?} at \"{mark}\"");
        let running = &Running {
            band,
            hit: hit.clone(),
            ..*running
        };
        let closes = matches!(strike.blow, Blow::Down(how) if how != Down::Silent);
        let _trouble = Trouble::new(&hit, if closes { AFTER_A_CRASH } else { AFTER_SILENCE });
        self.works(running, self.any_up(&hit));
        let frame = |kind, verdict| {
            let nodes = &self.machines.cluster.nodes;
            hit.iter()
                .for_each(|key| network::next_frame(nodes, *key, kind, verdict));
        };
        match strike.blow {
            Blow::Down(how) => self.down(running, &hit, how, long).await,
            Blow::Pause => self.suspend(running, &hit, long).await,
            Blow::CutOff => {
                let mut others = self.machines.all();
                others.retain(|key| !hit.contains(key));
                let pairs = hit.iter().flat_map(|a| others.iter().map(|b| (*a, *b)));
                let cuts = pairs.flat_map(|(a, b)| [Cut::Link(a, b), Cut::Link(b, a)]);
                self.cut(&cuts.collect::<Vec<_>>(), long).await;
            }
            Blow::LoseReply => frame(Kind::Reply, Verdict::Drop),
            Blow::BreakReply => frame(Kind::Reply, Verdict::Reset),
            Blow::DelayReply => frame(Kind::Reply, Verdict::Delay(long)),
            Blow::DelayRequest => frame(Kind::Request, Verdict::Delay(long)),
        }
        lock(&self.bands)[band].to_us = now_us();
    }

    fn victims(&self, server: Key, whom: Whom) -> Vec<Key> {
        let (own, _) = self.machines.site(server);
        let groups = self.plan.options.groups;
        let after = |further| 1 + (own + further + groups - 1) % groups;
        match whom {
            Whom::Itself => vec![server],
            Whom::Peers => Vec::from_iter(self.members(own).into_iter().filter(|m| *m != server)),
            Whom::Leader(further) => {
                let (group, member) = (after(further), Member::Leader);
                self.key(Target { group, member }).into_iter().collect()
            }
            Whom::Group(further) => self.members(after(further)),
        }
    }
}
