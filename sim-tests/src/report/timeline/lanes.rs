//! The lane of a server: when it was up, its role and term, its commit and applied index.

use crate::campaign::record::{Point, Record};
use serde::Serialize;
use std::collections::BTreeMap;

/// Kinds of points that are too frequent to be shown as marks.
const FREQUENT: &[&str] = &[
    "sync", "write", "append", "send", "receive", "ack", "serve", "read", "started",
];
/// Kinds of points that report the end of a server's process.
const DOWN: &[&str] = &["down", "kill", "stop", "power"];
/// Points within this time before the violation are not thinned out (µs).
const NEAR_US: u64 = 500_000;

/// The lane of one server. Times are µs of simulated time.
#[derive(Debug, Default, Serialize)]
pub struct Lane {
    /// Name on the page.
    pub name: String,
    /// Its group; 0: the controllers.
    pub group: u64,
    /// Its number in the group.
    pub node: u64,
    /// Its roles, in order of time.
    pub roles: Vec<Span>,
    /// From, to, and whether the end of the process was reported. If not, it is inferred from the
    /// silence before the next start.
    pub down: Vec<(u64, u64, bool)>,
    /// Commit index: time and value of each step.
    pub commit: Vec<(u64, u64)>,
    /// Applied index: time and value of each step.
    pub applied: Vec<(u64, u64)>,
    /// Rare events: time and text.
    pub marks: Vec<(u64, String)>,
}

/// A period with one role in one term.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub struct Span {
    /// Begin.
    pub from: u64,
    /// End.
    pub to: u64,
    /// The role, as in `raft_protocol::Role`.
    pub role: u64,
    /// Term.
    pub term: u64,
    /// The leader that it follows; 0: none known.
    pub leader: u64,
}

/// The value of a point's field.
pub(super) fn field(point: &Point, name: &str) -> Option<u64> {
    let found = point.fields.iter().find(|(n, _)| n == name);
    found.map(|(_, value)| *value)
}

/// The lanes of all servers, in the order of the record.
pub fn lanes(record: &Record, end: u64, pieces: u64) -> Vec<Lane> {
    let mut points: BTreeMap<(u64, u64), Vec<&Point>> = BTreeMap::new();
    for point in &record.points {
        points
            .entry((point.group, point.node))
            .or_default()
            .push(point);
    }
    let thin = Thin {
        piece: (end / pieces.max(1)).max(1),
        near: record.violation.as_ref().map(|v| v.at_us),
    };
    let lane = |server: &crate::campaign::record::Server| {
        let points = points.get(&(server.group, server.node));
        let mut build = Build::default();
        build.lane.name = server.name.clone();
        build.lane.group = server.group;
        build.lane.node = server.node;
        for point in points.into_iter().flatten() {
            build.point(point, thin);
        }
        build.finish(end)
    };
    record.servers.iter().map(lane).collect()
}

/// Thins out frequent points: only the last one of each piece of time is kept.
#[derive(Clone, Copy)]
struct Thin {
    piece: u64,
    near: Option<u64>,
}

impl Thin {
    fn same_piece(self, a: u64, b: u64) -> bool {
        let near = self
            .near
            .is_some_and(|at| b <= at && at.saturating_sub(b) < NEAR_US);
        a / self.piece == b / self.piece && !near
    }

    fn step(self, steps: &mut Vec<(u64, u64)>, at: u64, value: u64) {
        match steps.last_mut() {
            Some(last) if last.1 == value => {}
            Some(last) if last.1 < value && self.same_piece(last.0, at) => *last = (at, value),
            _ => steps.push((at, value)),
        }
    }
}

#[derive(Default)]
struct Build {
    lane: Lane,
    /// The present role: since when, role, term, leader.
    now: Option<(u64, u64, u64, u64)>,
    /// Down since this time.
    down: Option<u64>,
    /// Time of the last point.
    last: Option<u64>,
    /// Time of the last mark of each kind.
    marked: BTreeMap<String, u64>,
}

impl Build {
    fn point(&mut self, point: &Point, thin: Thin) {
        let at = point.at_us;
        let number = |name| field(point, name).unwrap_or(0);
        if self.down.is_some() && point.kind != "start" {
            // The points of a killed task continue until its next await.
            return;
        }
        match point.kind.as_str() {
            "start" => {
                if self.down.is_none()
                    && let Some(last) = self.last
                {
                    self.end_role(last);
                    self.lane.down.push((last, at, false));
                }
                if let Some(since) = self.down.take() {
                    self.lane.down.push((since, at, true));
                }
                self.role(at, 0, number("term"), 0);
                self.mark(point, thin);
            }
            "role" => self.role(at, number("role"), number("term"), number("leader")),
            "commit" => thin.step(&mut self.lane.commit, at, number("index")),
            "apply" => thin.step(&mut self.lane.applied, at, number("index")),
            kind if DOWN.contains(&kind) => {
                self.end_role(at);
                self.down.get_or_insert(at);
            }
            "ownership" => {}
            kind if FREQUENT.contains(&kind) => {}
            _ => self.mark(point, thin),
        }
        self.last = Some(at);
    }

    fn role(&mut self, at: u64, role: u64, term: u64, leader: u64) {
        self.end_role(at);
        self.now = Some((at, role, term, leader));
    }

    fn end_role(&mut self, to: u64) {
        if let Some((from, role, term, leader)) = self.now.take() {
            self.lane.roles.push(Span {
                from,
                to,
                role,
                term,
                leader,
            });
        }
    }

    fn mark(&mut self, point: &Point, thin: Thin) {
        let last = self.marked.insert(point.kind.clone(), point.at_us);
        if last.is_some_and(|last| thin.same_piece(last, point.at_us)) {
            return;
        }
        let mut text = point.kind.clone();
        for (name, value) in &point.fields {
            text += &format!(" {name}={value}");
        }
        self.lane.marks.push((point.at_us, text));
    }

    fn finish(mut self, end: u64) -> Lane {
        self.end_role(end);
        if let Some(since) = self.down.take() {
            self.lane.down.push((since, end, true));
        }
        self.lane
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::campaign::record::Server;

    /// Time, kind and fields of a point.
    type Told<'a> = (u64, &'a str, &'a [(&'a str, u64)]);

    fn lane(points: &[Told<'_>]) -> Lane {
        let point = |(at_us, kind, fields): &Told<'_>| Point {
            at_us: *at_us,
            group: 1,
            node: 2,
            kind: (*kind).into(),
            fields: fields.iter().map(|(n, v)| ((*n).into(), *v)).collect(),
        };
        let record = Record {
            servers: vec![Server {
                group: 1,
                node: 2,
                name: "kv-1-2".into(),
            }],
            points: points.iter().map(point).collect(),
            ..Record::default()
        };
        lanes(&record, 1000, 10).remove(0)
    }

    fn span(from: u64, to: u64, role: u64, term: u64) -> Span {
        Span {
            from,
            to,
            role,
            term,
            leader: 0,
        }
    }

    const TERM_4: &[(&str, u64)] = &[("term", 4)];

    #[test]
    fn down_until_the_end() {
        let leads: &[_] = &[("role", 3), ("term", 5)];
        let lane = lane(&[
            (10, "start", TERM_4),
            (50, "role", leads),
            (60, "down", &[]),
            (61, "role", &[]),
        ]);
        assert_eq!(lane.roles, [span(10, 50, 0, 4), span(50, 60, 3, 5)]);
        assert_eq!(lane.down, [(60, 1000, true)]);
    }

    #[test]
    fn a_start_without_a_word_of_the_end() {
        let lane = lane(&[
            (10, "start", TERM_4),
            (70, "sync", &[]),
            (400, "start", &[("term", 6)]),
        ]);
        assert_eq!(lane.down, [(70, 400, false)]);
        assert_eq!(lane.roles, [span(10, 70, 0, 4), span(400, 1000, 0, 6)]);
    }

    #[test]
    fn a_step_per_piece_of_time_and_every_step_back() {
        let index = [("index", 1), ("index", 2), ("index", 3)];
        let [one, two, three] = [&index[..1], &index[1..2], &index[2..]];
        let lane = lane(&[
            (10, "start", TERM_4),
            (101, "commit", one),
            (102, "commit", two),
            (103, "commit", three),
            (104, "commit", one),
            (290, "commit", two),
            (291, "commit", two),
        ]);
        assert_eq!(lane.commit, [(103, 3), (104, 1), (290, 2)]);
    }
}
