//! A caller whose state the tests can see, and a session with writes in flight.

use bytes::Bytes;
use kv_engine::Failure;
use kv_engine::answer::Answer;
use kv_engine::write_handle::{WriteHandle, WriteResult};
use kv_engine::write_session::{OutgoingWrite, Step, WINDOW, WriteSession};
use kv_wire::api::{Op, Outcome};
use std::cell::{Cell, RefCell};
use std::rc::Rc;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// No attempt can have had an effect.
    Waiting,
    /// An attempt may have had an effect.
    Sent,
    /// The caller still waits, after the write's deadline.
    Late,
    /// The caller gave up.
    Gone,
    /// The caller gave up, and passed the result on.
    Withdrawn,
}

#[derive(Clone)]
pub struct Caller {
    state: Rc<Cell<State>>,
    result: Rc<RefCell<Option<WriteResult>>>,
}

impl Caller {
    pub fn new() -> Caller {
        Caller {
            state: Rc::new(Cell::new(State::Waiting)),
            result: Rc::default(),
        }
    }

    pub fn state(&self) -> State {
        self.state.get()
    }

    pub fn gives_up(&self) {
        self.state.set(State::Gone);
    }

    pub fn runs_out_of_time(&self) {
        self.state.set(State::Late);
    }

    pub fn withdraws(&self) {
        self.state.set(State::Withdrawn);
    }

    /// The result, if the session has reported one.
    pub fn result(&self) -> Option<WriteResult> {
        self.result.borrow().clone()
    }

    pub fn succeeded(&self) -> bool {
        matches!(self.result(), Some(Ok(_)))
    }

    pub fn got_unknown(&self) -> bool {
        matches!(self.result(), Some(Err(Failure::Unknown(..))))
    }
}

impl WriteHandle for Caller {
    fn start(&self) -> bool {
        if self.state.get() == State::Waiting {
            self.state.set(State::Sent);
        }
        self.state.get() == State::Sent
    }
    fn take_back(&self) {
        if self.state.get() == State::Sent {
            self.state.set(State::Waiting);
        }
    }
    fn wanted(&self) -> bool {
        matches!(self.state.get(), State::Waiting | State::Sent | State::Late)
    }
    fn is_withdrawn(&self) -> bool {
        self.state.get() == State::Withdrawn
    }
    fn finish(self, result: WriteResult) {
        assert!(self.result.borrow().is_none(), "a second result");
        *self.result.borrow_mut() = Some(result);
    }
}

pub fn put(n: u64) -> Vec<Op> {
    vec![Op::Put {
        key: Bytes::from(format!("k{n}")),
        value: Bytes::from_static(b"v"),
    }]
}

pub fn written() -> Answer {
    Answer::Written(vec![Outcome::Written { len: 1 }])
}

/// A session with the id 7 open and `n` writes submitted and sent.
pub fn sent(n: u64) -> (WriteSession<Caller>, Vec<Caller>, Vec<OutgoingWrite>) {
    let mut write_session = WriteSession::default();
    let callers: Vec<Caller> = (1..=n)
        .map(|i| {
            let caller = Caller::new();
            write_session.submit(put(i), caller.clone());
            caller
        })
        .collect();
    assert_eq!(write_session.step(), Step::Open);
    assert_eq!(write_session.step(), Step::Idle, "one Open at a time");
    assert_eq!(
        write_session.opened(write_session.epoch(), Answer::Session(7)),
        None
    );
    let out = sends(&mut write_session);
    assert_eq!(numbers(&out), (1..=n.min(WINDOW)).collect::<Vec<_>>());
    (write_session, callers, out)
}

/// What the session sends next. It must send something.
pub fn sends(write_session: &mut WriteSession<Caller>) -> Vec<OutgoingWrite> {
    match write_session.step() {
        Step::Send(out) => out,
        other => panic!("expected something to send, got {other:?}"),
    }
}

pub fn numbers(out: &[OutgoingWrite]) -> Vec<u64> {
    out.iter().map(|s| s.attempt.seq).collect()
}
