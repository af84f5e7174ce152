//! Queries and answers that pass the apply task as values.

use super::*;
use crate::footprint::Unapplied;
use crate::replica::apply::typed::QuerySlot;

/// Its answers are the bytes of [`Machine::read`], as a value.
impl crate::TypedMachine for NoopMachine {
    type Reply = Bytes;
    type Query = &'static [u8];
    type Answer = Bytes;

    fn apply_typed(
        &mut self,
        rows: &mut Rows,
        at: LogPosition,
        command: &[u8],
    ) -> Result<Bytes, StoreError> {
        self.apply(rows, at, command)
    }

    fn read_typed(
        &self,
        rows: &Rows,
        time_ms: u64,
        query: &Self::Query,
    ) -> Result<Bytes, StoreError> {
        self.read(rows, time_ms, query)
    }

    fn read_early(
        &self,
        rows: &Rows,
        time_ms: u64,
        key: &Self::Query,
        unapplied: Unapplied<'_>,
    ) -> Result<Option<Bytes>, StoreError> {
        let answer = (!unapplied.may_change(key)).then(|| self.read(rows, time_ms, key));
        answer.transpose()
    }

    fn least_answer_typed(&self, rows: &Rows, query: &Self::Query) -> Result<usize, StoreError> {
        self.least_answer(rows, query)
    }

    fn answer_bytes(answer: &Bytes) -> usize {
        answer.len()
    }
}

#[test]
fn typed_answers_count_until_their_encoding_is_sent() {
    block_on_test(async {
        let mut options = options(BTreeMap::new());
        options.max_reply_bytes = 200;
        let (shared, mut applier, _ends) = applier_with(&disk("a"), options).await;
        let rows = applier.store.rows_mut();
        rows.put(b"key", &[7; 60]).unwrap();
        rows.put(b"short", &[8; 20]).unwrap();
        let mut ask = |query: &'static [u8]| {
            let slot = Arc::new(QuerySlot::<NoopMachine>::new(query));
            let typed = Arc::downgrade(&slot);
            let (reply, mut answer) = oneshot::channel();
            let query = Asked::Typed(typed);
            applier.read(Query::new(query, reply)).unwrap();
            answer.try_recv().unwrap().map(|_| slot.take().unwrap())
        };
        let unsent = || shared.flow.replies().bytes();

        let (first, second) = (ask(b"").unwrap(), ask(b"").unwrap());
        assert_eq!(&first.0[..], [7; 60]);
        assert_eq!(ask(b"").err(), Some(ReadError::Busy));
        assert!(ask(b"short").is_ok());
        assert_eq!(unsent(), 120);

        let encoded = first.1.attach(first.0);
        drop(second);
        assert_eq!(unsent(), 60);
        drop(encoded);
        assert_eq!(unsent(), 0);
    });
}
