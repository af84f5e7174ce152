//! Faults of the network: partitions, frames that are lost, late or corrupt, and full links.

use super::{Nemesis, Running, ms};
use crate::campaign::fault::{Fault, Member, Target};
use crate::sim::campaign::network::{self, Cut, RateLimit, Rates, Slow, Vanish};
use crate::sim::nodes::Key;
use crate::sim::trace::now_us;
use crate::sim::wire::unit;
use std::time::Duration;
use tokio::time::sleep;

/// The cuts that isolate a machine.
fn isolated(key: &Key) -> [Cut; 2] {
    [Cut::Hearing(*key), Cut::Speech(*key)]
}

impl Nemesis {
    pub(super) async fn partition(&self, running: &Running<'_>) {
        let (hit, long) = (&running.hit, running.long);
        match running.fault {
            Fault::Flap { every_ms, .. } => {
                self.works(running, !hit.is_empty());
                self.flap(hit, ms(*every_ms), long).await;
            }
            Fault::Swizzle { every_ms, .. } => {
                self.works(running, hit.len() > 1);
                self.swizzle(hit, ms(*every_ms), long).await;
            }
            steady => {
                let cuts = self.cuts(steady, hit);
                self.works(running, !cuts.is_empty());
                self.cut(&cuts, long).await;
            }
        }
    }

    pub(super) async fn cut(&self, cuts: &[Cut], long: Duration) {
        let nodes = &self.machines.cluster.nodes;
        cuts.iter().for_each(|cut| network::cut(nodes, *cut));
        sleep(long).await;
        cuts.iter().for_each(|cut| network::mend(nodes, *cut));
    }

    async fn flap(&self, hit: &[Key], every: Duration, long: Duration) {
        let since = world::clock::now();
        let cuts: Vec<Cut> = hit.iter().flat_map(isolated).collect();
        while since.elapsed() < long {
            self.cut(&cuts, every).await;
            sleep(every).await;
        }
    }

    async fn swizzle(&self, hit: &[Key], every: Duration, long: Duration) {
        let nodes = &self.machines.cluster.nodes;
        for key in hit.iter().skip(1) {
            let cuts = isolated(key).into_iter();
            cuts.for_each(|cut| network::cut(nodes, cut));
            sleep(every).await;
        }
        sleep(long).await;
        for key in hit.iter().skip(1) {
            let cuts = isolated(key).into_iter();
            cuts.for_each(|cut| network::mend(nodes, cut));
            sleep(every).await;
        }
    }

    pub(super) async fn messages(&self, running: &Running<'_>) {
        match running.fault {
            Fault::HalfOpen(_) => self.black_hole(running, Vanish::Both).await,
            Fault::Resets { every_ms, .. } => self.resets(running, ms(*every_ms)).await,
            Fault::CutFromClients { hears, .. } => {
                self.black_hole(running, Vanish::Clients(!hears)).await;
            }
            &Fault::RateLimit { who, peer, rate } => {
                self.limit_rate(running, who, peer, rate).await
            }
            _ => self.bad_links(running).await,
        }
    }

    async fn resets(&self, running: &Running<'_>, every: Duration) {
        let since = world::clock::now();
        while since.elapsed() < running.long {
            for key in &running.hit {
                network::reset_connections(self.machines.site(*key));
                self.works(running, true);
            }
            sleep(every.mul_f64(1.0 + unit())).await;
        }
    }

    async fn limit_rate(
        &self,
        running: &Running<'_>,
        who: Target,
        peer: Option<Member>,
        rate: u64,
    ) {
        let site = |member: Member| {
            let key = self.key(Target { member, ..who });
            key.map(|key| self.machines.site(key))
        };
        let (Some(machine), peer @ (None | Some(Some(_)))) = (site(who.member), peer.map(site))
        else {
            return;
        };
        let limit = RateLimit {
            machine,
            peer: peer.flatten(),
            rate,
            until_us: now_us() + running.long.as_micros() as u64,
        };
        network::limit_rate(running.number, limit);
        sleep(running.long).await;
        self.works(running, network::end_rate_limit(running.number) > 0);
    }

    /// Frames of a server vanish while its connections stay open.
    async fn black_hole(&self, running: &Running<'_>, which: Vanish) {
        let site = running.hit.first().map(|key| self.machines.site(*key));
        self.works(running, site.is_some());
        network::black_hole(running.number, site.map(|site| (site, which)));
        sleep(running.long).await;
        network::black_hole(running.number, None);
    }

    /// Links that lose, repeat, delay or corrupt frames.
    async fn bad_links(&self, running: &Running<'_>) {
        self.works(running, true);
        let (nodes, number) = (&self.machines.cluster.nodes, running.number);
        let (least, most) = self.plan.options.latency_ms;
        match running.fault {
            Fault::Messages {
                scope,
                drop_ppm,
                duplicate_ppm,
                delay_ppm,
                latest_ms,
                reset_ppm,
                flip_ppm,
            } => network::rates(
                number,
                Some(Rates {
                    scope: *scope,
                    ppm: [*drop_ppm, *duplicate_ppm, *delay_ppm, *reset_ppm, *flip_ppm],
                    latest: ms(*latest_ms),
                }),
            ),
            &Fault::Lag {
                late_ppm,
                latest_ms,
                lost_ppm,
            } => network::lag(Some(network::Lag {
                late: (late_ppm, ms(latest_ms)),
                lost_ppm,
            })),
            Fault::SlowLink { group, a, b, by_ms } => network::slow(
                number,
                Some(Slow {
                    group: *group,
                    pair: (*a, *b),
                    by: ms(*by_ms),
                }),
            ),
            Fault::Latency { most_ms } => nodes.network(0.0, ms(least)..ms(most + most_ms)),
            other => unreachable!("no fault of links: {other:?}"),
        }
        sleep(running.long).await;
        network::rates(number, None);
        network::slow(number, None);
        match running.fault {
            Fault::Latency { .. } => nodes.network(0.0, ms(least)..ms(most)),
            Fault::Lag { .. } => network::lag(None),
            _ => {}
        }
    }
}
