//! Spans: work that lasts, shown to the recorder of a simulation at its beginning and its end.

use std::any::Any;
use std::fmt::Debug;

/// Begins a [`Span`]: `let span = world::span!(&value)`. The recorder knows the type of the value,
/// which is evaluated only if there is a recorder.
#[macro_export]
macro_rules! span {
    ($value:expr) => {
        match $crate::observe::is_recording() {
            true => $crate::observe::Span::begin($value),
            false => $crate::observe::Span::default(),
        }
    };
}

/// What has come of a [`Span`].
pub trait Outcome: Any + Debug {}

impl<T: Any + Debug> Outcome for T {}

/// Work that lasts until this is ended or dropped. In production it has no size.
#[derive(Debug, Default)]
#[must_use = "the span ends when this is dropped"]
pub struct Span {
    #[cfg(madsim)]
    number: Option<u64>,
}

impl Span {
    /// The function behind [`span!`](crate::span).
    #[inline]
    pub fn begin(value: &dyn Any) -> Span {
        #[cfg(not(madsim))]
        let _ = value;
        Span {
            #[cfg(madsim)]
            number: super::sink::recorder().and_then(|recorder| recorder.begin(value)),
        }
    }

    /// Ends the span, and says what has come of it.
    #[inline]
    pub fn end(self, outcome: &dyn Outcome) {
        #[cfg(madsim)]
        Span::close(&mut { self }, Some(outcome));
        #[cfg(not(madsim))]
        let _ = outcome;
    }

    #[cfg(madsim)]
    fn close(&mut self, outcome: Option<&dyn Outcome>) {
        if let Some((number, recorder)) = self.number.take().zip(super::sink::recorder()) {
            recorder.end(number, outcome);
        }
    }
}

#[cfg(madsim)]
impl Drop for Span {
    fn drop(&mut self) {
        self.close(None);
    }
}
