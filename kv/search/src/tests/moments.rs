//! Tests [`Matches`] and [`ScatterGather`] under random schedules of writes and search passes. Each
//! reply has to be the right one for some moment during its search.

use super::*;
use kv_redis::Deadline;
use std::collections::BTreeMap;

const GROUPS: usize = 2;

/// The number in each document, by the document's key. The first byte of a key is its group.
type Documents = BTreeMap<[u8; 2], u64>;

struct Model {
    request: Arc<Request>,
    /// The state of the random number generator.
    random_state: u64,
}

/// A leader's state of the search: its matches, their version, and the writes that it has not
/// applied to them yet. A write is a key with its new number, or with `None` if it was deleted.
type LeaderState = (Matches, ResultVersion, Vec<([u8; 2], Option<u64>)>);

impl Model {
    /// Returns a random number below `end`.
    fn below(&mut self, end: u64) -> u64 {
        self.random_state = Definition::id(&self.random_state.to_le_bytes());
        self.random_state % end
    }

    fn hit(&self, key: [u8; 2], number: Option<u64>) -> Option<(Hit, Option<Deadline>)> {
        let document = Document::Hash(vec![("n".into(), number?.to_string().into())]);
        let entry = self.request.definition.entry(&document).expect("sound");
        match self
            .request
            .judge(&key, 0, Entry(&entry), None, &Counts::default())
        {
            Ok(Verdict::Hit(hit)) => Some((hit, None)),
            _ => None,
        }
    }

    fn scan(&mut self, documents: &Documents, group: usize) -> LeaderState {
        let mut matches = Matches::new(self.request.clone(), Now::default(), 0);
        for (key, number) in documents
            .iter()
            .filter(|(key, _)| usize::from(key[0]) == group)
        {
            matches.put(key, self.hit(*key, Some(*number)));
        }
        let (written, aged) = (self.below(u64::MAX), 0);
        (
            matches,
            ResultVersion {
                written,
                expired: aged,
            },
            Vec::new(),
        )
    }

    /// Executes one search pass at the leader of a group.
    fn search_pass(
        &mut self,
        documents: &Documents,
        group: usize,
        part: &mut Option<LeaderState>,
    ) -> PassResult {
        if let Some((matches, version, changes)) = part {
            for (key, number) in changes.drain(..) {
                version.written += u64::from(matches.put(&key, self.hit(key, number)));
            }
        }
        part.take_if(|part| part.0.needs_rescan(Now::default()));
        let (matches, version, _) = part.get_or_insert_with(|| self.scan(documents, group));
        PassResult {
            version: *version,
            summary: matches.summary(usize::MAX).ok(),
            is_settled: true,
            loaded: Vec::new(),
        }
    }
}

/// The right reply to the test's search: the keys on the page, and the number of matches.
fn truth(documents: &Documents) -> (Vec<Bytes>, u64) {
    let mut matches = Vec::from_iter(documents.iter().filter(|(_, number)| **number < 50));
    matches.sort_by_key(|(key, number)| (**number, **key));
    let first = matches
        .iter()
        .take(2)
        .map(|(key, _)| Bytes::copy_from_slice(*key));
    (first.collect(), matches.len() as u64)
}

#[test]
fn a_reply_was_true_at_some_moment_of_its_search() {
    let sent = args("@n:[0·(50] SORTBY n LIMIT 0 2 NOCONTENT");
    let request = Request::parse(index("SCHEMA n NUMERIC"), Command::Search, &sent);
    let (request, mut longest) = (Arc::new(request.expect("valid")), 0);
    for chance in 0..2000 {
        let request = request.clone();
        let mut search = ScatterGather::new(
            request.clone(),
            Command::Search,
            &sent,
            Counts::default(),
            0,
        );
        let (mut model, mut documents) = (
            Model {
                request,
                random_state: chance,
            },
            Documents::new(),
        );
        // With many keys, most matches are not among the best.
        let (keys, mut parts) = (
            [2, 2, 60][chance as usize % 3],
            [const { None::<LeaderState> }; GROUPS],
        );
        for key in (0..keys).flat_map(|key| [[0, key], [1, key]]) {
            documents.insert(key, model.below(70));
        }
        let (mut truths, mut is_over, mut count) = (vec![truth(&documents)], false, 0);
        while !is_over {
            let (first, mut answers) = (model.below(2) as usize, Vec::new());
            for group in [first, 1 - first] {
                while model.below(2) == 0 {
                    let key = [model.below(2) as u8, model.below(keys.into()) as u8];
                    let number = Some(model.below(100)).filter(|number| *number < 80);
                    documents.remove(&key);
                    documents.extend(number.map(|number| (key, number)));
                    (parts[usize::from(key[0])].iter_mut())
                        .for_each(|(_, _, changes)| changes.push((key, number)));
                    truths.push(truth(&documents));
                }
                answers.push(model.search_pass(&documents, group, &mut parts[group]));
            }
            // `true`: the answers cover all shards.
            (is_over, count) = (search.add_pass(answers, true), count + 1);
        }
        assert!(truths.contains(&search.keys()), "schedule {chance}");
        longest = longest.max(count);
    }
    assert!(longest > 5, "writes have disturbed it");
}

#[test]
fn a_rescan_is_needed_when_too_few_of_the_best_hits_are_left() {
    let sent = args("* SORTBY n LIMIT 0 2");
    let request = Request::parse(index("SCHEMA n NUMERIC"), Command::Search, &sent);
    let (request, chance) = (Arc::new(request.expect("valid")), 0);
    let documents = Documents::from_iter((0..40).map(|n| ([0, n], n.into())));
    let (mut matches, ..) = Model {
        request,
        random_state: chance,
    }
    .scan(&documents, 0);
    let is_spent = |n: &u8| matches.put(&[0, *n], None) && matches.needs_rescan(Now::default());
    assert_eq!((0..40).find(is_spent), Some(16));
}
