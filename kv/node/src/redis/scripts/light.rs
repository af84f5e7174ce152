//! Scripts that their group's leader runs beside its rows, for any server.
//!
//! Such an execution is a read: it returns its changes, and whoever has asked for it commits them.
//! It shares the thread of the replica, so it has a few milliseconds. A script that needs more runs
//! again on its own server, under locks.

use super::executions::Executions;
use super::program::{MAX_SOURCE, Program, Step};
use crate::server::service::Runner;
use bytes::Bytes;
use ctrler::access::Rights;
use kv_engine::{Job, PlainJob};
use kv_machine::query::Programs;
use kv_redis::Keyspace;
use kv_script::{Code, Invocation};
use kv_thresholds::Threshold;
use kv_wire::api::Op;
use kv_wire::program::{EncodedProgram, EncodedStep, Source};
use kv_wire::txn::workspace::Workspace;
use smallvec::SmallVec;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use world::clock::{Duration, now};
use world::codec::{encode, try_decode};
use world::sync::lock;

/// No further program of a batch begins after this long.
const TURN: Duration = Duration::from_millis(5);

/// Encodes a program whose steps a leader may execute, so that it can be forwarded there.
pub(super) fn encode_program(program: &Program, with_source: bool) -> Bytes {
    let steps = program.steps.iter().filter_map(|step| {
        Some(match *step {
            Step::Op(ref op) => EncodedStep::Op(Cow::Borrowed(op)),
            Step::Reply(ref reply) => EncodedStep::Reply(Cow::Borrowed(reply)),
            Step::Script {
                ref invocation,
                database,
                writes,
            } => {
                let Code { digest, source, .. } = &*invocation.code;
                EncodedStep::Script {
                    digest: digest.as_str(),
                    source: (with_source || source.len() <= Threshold::ShortSource.get())
                        .then_some(Source(&source[..])),
                    function: invocation.function.as_deref(),
                    keys: Cow::from(&invocation.keys),
                    args: Cow::from(&invocation.args),
                    seed: invocation.seed,
                    database,
                    writes,
                }
            }
            Step::Library(..) | Step::Keyless(_) | Step::Share(_) => return None,
        })
    });
    encode(&EncodedProgram {
        grants: program.rights.grants(),
        level: program.level,
        steps: steps.collect(),
    })
}

/// Decodes the programs that servers forward to this leader, and executes them.
pub(crate) struct LightRunner {
    executions: Arc<Executions>,
    /// By their digests, and the bytes of all. Whether a script was flushed is its sender's matter.
    sources: Mutex<(BTreeMap<String, Arc<Code>>, usize)>,
}

impl Default for LightRunner {
    fn default() -> LightRunner {
        LightRunner {
            executions: Arc::new(Executions::new(0, &Default::default())),
            sources: Mutex::default(),
        }
    }
}

impl LightRunner {
    fn code(&self, digest: &str, source: Option<&[u8]>, is_library: bool) -> Option<Arc<Code>> {
        let (known, bytes) = &mut *lock(&self.sources);
        if let Some(code) = known
            .get(digest)
            .filter(|code| code.name.is_some() == is_library)
        {
            return Some(code.clone());
        }
        let source = source.filter(|source| source.len() <= MAX_SOURCE)?;
        let code = Arc::new(
            if is_library {
                Code::library(source)
            } else {
                Code::script(source)
            }
            .ok()?,
        );
        *bytes += source.len() + size_of::<Code>();
        if *bytes > Threshold::ScriptBytes.get() {
            (*known, *bytes) = (BTreeMap::new(), source.len());
        }
        known.insert(code.digest.clone(), code.clone());
        Some(code)
    }

    fn program(&self, encoded: &Bytes) -> Option<Program> {
        let EncodedProgram {
            grants,
            level,
            steps,
        } = try_decode(encoded).ok()?;
        let step = |step: EncodedStep<'_>| {
            Some(match step {
                EncodedStep::Op(op) => Step::Op(op.into_owned()),
                EncodedStep::Reply(reply) => Step::Reply(reply.into_owned()),
                EncodedStep::Script {
                    digest,
                    source,
                    function,
                    keys,
                    args,
                    seed,
                    database,
                    writes,
                } => {
                    let source = source.map(|source| source.0);
                    let invocation = Invocation {
                        code: self.code(digest, source, function.is_some())?,
                        function: function.map(str::to_owned),
                        keys: keys.into_owned(),
                        args: args.into_owned(),
                        seed,
                    };
                    Step::Script {
                        invocation,
                        database,
                        writes,
                    }
                }
            })
        };
        let mut decoded = Vec::with_capacity(steps.len());
        for encoded in steps {
            decoded.push(step(encoded)?);
        }
        Some(Program {
            steps: decoded,
            rights: grants.map_or_else(Rights::all, Rights::granted),
            // A server of 0.5.0 sends the level of its own group, which may have none yet.
            level: level.max(ctrler_client::level::LOWEST_SERVED),
            listings: Default::default(),
            keyless_replies: Default::default(),
            executions: self.executions.clone(),
            history: Default::default(),
            received: None,
        })
    }
}

impl Runner for LightRunner {
    fn job(&self, encoded: &Bytes) -> Option<Arc<dyn Job>> {
        let mut program = self.program(encoded)?;
        program.received = Some(encoded.clone());
        // A write knows which values it needs, and what it stores.
        Some(match program.as_write() {
            Some(ops) if ops.len() == program.steps.len() => PlainJob::new(ops),
            _ => Arc::new(program),
        })
    }

    fn prepare(&self, programs: &[Bytes]) -> Option<Programs> {
        let decoded = programs.iter().map_while(|one| self.program(one));
        let programs: SmallVec<Program, 1> = decoded.collect();
        if programs.is_empty() {
            return None;
        }
        let is_watch = |step: &Step| matches!(step, Step::Op(Op::Expect { .. }));
        let has_watch = (programs.iter()).any(|program| program.steps.iter().any(is_watch));
        Some(Programs(Box::new(move |keys: &mut Workspace<'_>| {
            if !has_watch {
                keys.compare_no_versions();
            }
            let (began, unix_us) = (now(), 1000 * keys.now().unix_ms as i64);
            let mut all = Vec::with_capacity(programs.len());
            for program in programs.iter() {
                let Some(outcomes) = program.run_lightly(keys, unix_us) else {
                    break;
                };
                all.push(outcomes);
                if keys.spent > Threshold::HeavyBytes.get() || began.elapsed() > TURN {
                    break;
                }
            }
            all
        })))
    }
}
