//! Puts a request into commands.

use super::{Line, Request, Way};
use crate::keyspace::Step;
use crate::sim::RedisPort;
use crate::sim::crowd::chance::{one_in, pick};
use crate::sim::crowd::words::{Names, Words, words};

/// Runs the commands in its arguments, each behind the number of its words. An empty one fails.
const SCRIPT: &str = "local replies, at = {}, 1
    while at <= #ARGV do
      local last = at + tonumber(ARGV[at])
      if last == at then error('on purpose') end
      replies[#replies + 1] = redis.pcall(unpack(ARGV, at + 1, last))
      at = last + 1
    end
    return replies";

impl Line {
    /// The commands of a request. The reply to the last one tells its outcome.
    pub(super) fn commands(&mut self, names: &Names, request: &Request) -> Vec<Words> {
        let steps = &request.steps[..];
        let plain = |step| names.command(step, request.ttl_ms);
        let with = |verb: &str, rest: &dyn Fn(&Step) -> Words| {
            vec![[words(verb), steps.iter().flat_map(rest).collect()].concat()]
        };
        let name = |step: &Step| vec![names.name(step.keys()[0])];
        match request.way {
            Way::Plain => vec![plain(&steps[0])],
            Way::Blocking(ms) => vec![names.blocking(&steps[0], ms)],
            Way::Together if steps[0].writes() => {
                with("MSET", &|s| names.command(s, 0)[1..3].to_vec())
            }
            Way::Together => with("MGET", &name),
            Way::Watch => with("WATCH", &name),
            Way::Listing => vec![words(&format!("KEYS {}*", names.prefix))],
            Way::Script { fails } => {
                let mut words = self.script(names, request, steps, true);
                words.extend(fails.then(|| "0".into()));
                vec![words]
            }
            Way::Multi { scripted } => {
                let (queued, scripted) = steps.split_at(steps.len() - scripted);
                let queued = queued
                    .iter()
                    .filter(|step| !matches!(step, Step::Guard(..)));
                let mut all = vec![words("MULTI")];
                all.extend(queued.map(plain));
                all.extend(
                    (!scripted.is_empty()).then(|| self.script(names, request, scripted, false)),
                );
                all.push(words("EXEC"));
                all
            }
        }
    }

    /// `may_fail`: an unknown digest would refuse all of the request.
    fn script(
        &mut self,
        names: &Names,
        request: &Request,
        steps: &[Step],
        may_fail: bool,
    ) -> Words {
        let mut declared: Vec<usize> = steps.iter().flat_map(Step::keys).collect();
        declared.dedup();
        let share = pick(&[1, 1, 2, 4]);
        declared.retain(|_| one_in(share));
        // Scripts with the same first key share a transaction.
        if self.port == RedisPort::Proxy && one_in(2) {
            declared.insert(0, 0);
        }
        let only_reads = if !steps.iter().any(Step::writes) && one_in(2) {
            "_RO"
        } else {
            ""
        };
        let knows = std::mem::replace(&mut self.knows_script, true);
        let mut all = match knows && may_fail && one_in(2) {
            true => {
                let code = kv_script::Code::script(SCRIPT.as_bytes());
                vec![
                    format!("EVALSHA{only_reads}"),
                    code.expect("it compiles").digest,
                ]
            }
            false => vec![format!("EVAL{only_reads}"), SCRIPT.into()],
        };
        all.push(declared.len().to_string());
        all.extend(declared.into_iter().map(|key| names.name(key)));
        for words in steps.iter().map(|step| names.command(step, request.ttl_ms)) {
            all.push(words.len().to_string());
            all.extend(words);
        }
        all
    }
}
