//! The list of all invariants, and the checks of I1 and I4.
//!
//! Invariants are judged from outside the servers, on the events that servers report through
//! `world::observe`, as they happen.
//!
//! - I1: one leader per group and term, elected by the votes of a quorum. Checked here and in
//!   [`super::ledger`] at every change of role.
//! - I2: logs match, and so does the content of their entries. Checked by [`super::ledger`] at
//!   every write and sync, against crashed members too.
//! - I3: a new leader holds every committed entry. Checked by [`super::ledger`] at every election
//!   and commit.
//! - I4: equal applied index, equal state. Checked here, at every applied entry, by digest, log
//!   time and membership.
//! - I5: a committed entry is synced by a quorum; only entries of the leader's own term are
//!   committed by counting; a leader's match index never exceeds what the follower has on disk.
//!   Checked by [`super::ledger`] at every rise of the commit index.
//! - I6: terms, votes and indices never go back. Checked by [`super::ledger`] at every event; the
//!   core itself asserts what one step may do, match indices included.
//! - I7: no synced entry is lost; the log is cut only behind the durable state. Checked by
//!   [`super::ledger`] at every start and compaction; acknowledged client writes: at the end of a
//!   campaign run.
//! - I8: histories are linearizable. Checked by [`crate::linear`], at the end; read indices:
//!   `reads`, at every read.
//! - I9: every write takes effect exactly once. Checked by `sessions`, at every executed write;
//!   unique tokens: [`super::recorder`], at the end.
//! - I10: no write takes effect in an expired session. Checked by `sessions`, at every executed
//!   write.
//! - I11: a shard has one owner, who serves it. Checked by [`super::ownership`] at every change,
//!   write, read and refusal.
//! - I12: the shards partition the keys. Checked by [`super::ownership`] whenever a copy is given
//!   up, and by [`super::campaign::liveness`], when the cluster is quiet.
//! - I13: a copy that was handed off is never served again. Checked by [`super::ownership`] at
//!   every change, write and read.
//! - I14: the old copy of a moved shard is deleted, and deleted keys leave the disk. Checked by
//!   the campaign, when the cluster is quiet.
//! - I15: a group enters configuration n + 1 after n. Checked by [`super::ownership`], at every
//!   entry into a configuration.
//! - I16: nothing is promised before its sync. Checked by [`super::ledger`] at every vote,
//!   acknowledgement and message that reveals a term, and whenever an entry is handed to the state
//!   machine, hence for every reply. The campaign also asks the disks whether a sync took place.
//! - I17: a healed cluster converges in bounded time. Checked by [`super::campaign::liveness`].
//! - I18: so does a cluster of which only a quorum of each group is healed. Checked by
//!   [`super::campaign::liveness`].
//! - I19: corrupt bytes are not served, and no member votes while it lacks entries it acknowledged.
//!   Checked by [`super::ledger`] at every start of a damaged member and every vote; corrupt bytes
//!   that reach the state show up as I4, I7 or I8.
//! - I20: no panic, and bounded sizes. Any panic ends a run; `bounds` checks the sizes that servers
//!   report.
//! - I21: a group that no fault touches keeps serving. Checked by
//!   [`super::campaign::work::untouched`], during the faults.
//! - I22: the same seed gives the same trace. Checked by [`trace::digest`] of two runs.
//! - I23: a member's number stands for one disk. [`super::ledger`] checks what that rests on: the
//!   number is committed before a server is told it.
//! - I24: members change one step at a time, by joint consensus. I25: what is not committed is sent
//!   to voters only. Both are checked by [`super::ledger`] and by `explore::raft`.
//! - I26: every change of the members can finish. Checked by [`super::campaign::liveness`], by
//!   `explore::raft`, and by the walks of `raft-protocol`.
//! - I28: every configuration is balanced and moves no more shards than it must. Checked by the
//!   campaign, over all configurations made ([`crate::configs`]).
//! - I29: no member delays its group: it votes, asks again, commits and steps down when it should.
//!   Checked by [`super::ledger`] at every tick and every request for a vote.
//! - I30: a key is gone at its deadline, and its rows are deleted. Checked by `reads`, at every
//!   read, and by the campaign, when the cluster is quiet.
//! - I31: mild faults are hardly felt. A plan that has no others promises that every operation is
//!   answered in time, or that no member needs a snapshot. Checked by the campaign, during the
//!   faults.
//! - I32: the level of the cluster rises above 4 only when an operator asks and no server is older,
//!   that of a group follows it, and no member comes to a level that its build does not read.
//!   Checked by `levels`, whenever a level rises.
//! - I33: a backup that has succeeded equals one moment of the history, and a restore brings back
//!   what it has. Checked by [`super::cuts`] and `campaign::restore`, at the end.
//! - I34 to I37 are not in use. I39 and I40 judge transactions, watches and subscribers.
//! - I38: a blocked worker is never refused or left in doubt, and gets nothing only when its time
//!   is over. Checked by [`super::crowd`], at every reply.
//! - I39: all that clients see of keys, queues, deadlines and the time has one order, which keeps
//!   that of each connection. Checked by [`crate::keyspace`], at the end, with the backups.
//! - I40: in that order, watchers and subscribers get each change and message once. Checked
//!   likewise.
//! - I41: during the run, shards are served, locks end, workers wake, and watchers and subscribers
//!   hear, in the times that [`super::conditions`] states. Checked while a client waits.
//! - I42: a user changes nothing without the right. Checked by [`super::crowd`], at every reply.
//! - I43: code that was loaded, replaced or flushed is so on every server. Checked likewise.
//! - I44: each entry of a stream goes to one consumer of its group, once. Checked likewise.
//! - I45: a message reaches exactly those who have subscribed and not left, and `PUBLISH` counts
//!   them. Checked likewise.
//! - I46: `SCAN`, `KEYS`, `DBSIZE` and `FLUSHDB` miss no key while shards move. Checked likewise.
//! - I47: a client that tracks a key is told of its next change. Checked likewise.
//! - I48: a field keeps its deadline, goes no earlier, and never returns. Checked likewise.
//! - I49: a database that evicts shrinks, and loses only what its policy allows. Checked likewise.
//! - I50: every decision of the autopilot has a cause and keeps its brakes, members change only by
//!   such decisions, and no group has fewer voters. Checked by the campaign, at every change of the
//!   members and at the end.
//! - I51: after healing, spares that fit restore every group, and then decisions cease. Checked
//!   likewise.
//! - I52: a leader whose process dies is replaced early, and one whose connections break is not.
//!   Checked by `campaign::failover`, at the end.
//! - I53: after any replacements, clients, proxy ports and movers find every group, and a removed
//!   server says where its group is. Checked by the campaign, after healing.
//! - I54: one sick disk of three neither stops nor slows its group, and is named. Checked by
//!   [`super::sickness`], during the fault.
//! - I55: every `world::check!` holds. Checked where it stands, in the campaign.
//! - I56: locks exclude, commits rest on current versions, their parts are stored once, and callers
//!   are told the truth. Checked by `inside`, at every entry.
//! - I57: a shard that has arrived equals its frozen copy. Checked likewise.
//! - I58: every command on keys is answered as the model answers it, in every wrapping. Checked by
//!   the soloists of [`super::crowd`], at every reply.
//! - I59: their watches, subscribers, caches and `WATCH`es hear of each change, and of no other.
//!   Checked likewise.
//! - I60: commands about connections, users, settings and servers answer as the manual says.
//!   Checked by the crowd's dialogues.
//! - I61: each cut of an archive equals a full read of its state, no two have one number, and the
//!   chain goes on once faults end. Checked by [`super::archives`], at each cut and at the end.
//! - I62: a search sees one moment of all shards, with every acknowledged write. Checked by the
//!   crowd's searchers, at every reply.
//! - I63: the rows of an index are those that its documents give anew, but for keys that are marked
//!   as due. Checked by `campaign::indexes`, at the end.
//! - I64: without a fault, no lock and no place in a lock queue outlives its owner. Checked by
//!   `inside`, at every entry and whenever a place lapses.
//! - I65: no later transaction overtakes one that waits for a key, unless it holds locks. Checked
//!   by `inside`, whenever a leader lets a step lock keys.
//! - I66: no process retries in a busy loop. Checked by [`super::busy_loops`], as tasks run.
//! - I67: no job reaches two workers, and none is lost while the server of its pop lives. Checked
//!   by `crowd::workers`.
//! - I68: an outage neither ends a TTL early nor prolongs it. Checked by `crowd::tokens`.
//! - I69: machines that run `holdfast start` neither lose nor double an acknowledged write. Checked
//!   by `campaign::supervised`, at every reply and at the end.
//! - I70: once a cluster has served, and while a listed machine has its directory, no other is
//!   founded or acknowledges a write. Checked likewise, and at every start of a server.
//! - I71: no group has two voters on one machine. I72: the controllers and group 1 never have
//!   exactly two voters. Both are checked by `campaign::supervised`, at every change of members.
//! - I73: a supervisor sets a directory aside only if its removal is committed, it never was a
//!   member, or the cluster has never served. Checked whenever a supervisor does so.
//! - I74: no supervisor exits or fails to stop. Within 300 s of healing every group has three
//!   voters, and then every machine serves clients. Checked by `campaign::supervised`.
//! - I75: a copy of a running machine's directory exits, and starts no server. Checked likewise.
//!
//! Every violation's message begins with the invariant's number and a colon.

use super::trace::{self, leads};
use std::collections::BTreeMap;
use world::{Event, Site};

/// How many applied indices, and how many terms, are remembered per group.
const KEPT: usize = 16_384;

/// Installs all checks on the trace of this run. Their memory survives crashes of nodes: what a
/// node synced or did before its crash binds it afterwards.
pub fn install() {
    install_agreement();
    super::ledger::install();
    super::reads::install();
    super::sessions::install();
    super::bounds::install();
    super::levels::install();
}

/// Installs I1 and I4, which need not have seen the beginning of a run.
pub(super) fn install_agreement() {
    one_leader_per_term();
    same_state_at_same_index();
}

/// I1, election safety (§5.2): at most one leader per group and term.
fn one_leader_per_term() {
    let mut leaders: BTreeMap<u64, BTreeMap<u64, u64>> = BTreeMap::new();
    trace::check(move |Site { group, node }, event| {
        if let Some(term) = leads(event) {
            let terms = leaders.entry(group).or_default();
            let known = *terms.entry(term).or_insert(node);
            assert!(
                known == node,
                "I1: two leaders in group {group} term {term}"
            );
            if terms.len() > KEPT {
                terms.pop_first();
            }
        }
    });
}

/// I4, state machine safety (§5.4.3): two members that applied the same index have the same state.
fn same_state_at_same_index() {
    // Group -> index -> the state, and the first member to apply it.
    let mut states: BTreeMap<u64, BTreeMap<u64, ([u64; 3], u64)>> = BTreeMap::new();
    trace::check(move |Site { group, node }, event| {
        if let Event::Apply {
            index,
            digest,
            time,
            membership,
            ..
        } = *event
        {
            let state = [digest, time, membership];
            let indices = states.entry(group).or_default();
            let (known, first) = *indices.entry(index).or_insert((state, node));
            assert!(
                known == state,
                "I4: group {group}: nodes {first} and {node} differ at index {index} (digest, log time, membership): {known:?} and {state:?}"
            );
            if indices.len() > KEPT {
                indices.pop_first();
            }
        }
    });
}
