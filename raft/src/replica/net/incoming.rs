//! Which ends of a member's connections may mean that its process has died. Pure.

/// The connections of one member to this one. The default `C` is none.
#[derive(Default)]
pub(crate) struct Incoming<C> {
    latest: C,
    /// The start of the member whose latest connection has ended.
    closed: Option<u64>,
}

impl<C: Default + PartialEq> Incoming<C> {
    /// The connection of its latest messages, unless it has made another one since.
    pub(crate) fn latest(&self) -> &C {
        &self.latest
    }

    pub(crate) fn heard(&mut self, connection: C) {
        self.latest = connection;
    }

    /// Returns whether the end is news. That of an older connection can be noticed late.
    pub(crate) fn closed(&mut self, boot: u64, connection: &C) -> bool {
        let is_latest = self.latest == *connection;
        if is_latest {
            self.closed = Some(boot);
        }
        is_latest
    }

    /// Returns whether it shows that process to be alive. One that was started again leads nothing.
    pub(crate) fn opened(&mut self, boot: u64) -> bool {
        self.latest = C::default();
        self.closed.take() == Some(boot)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_end_of_the_latest_connection_counts_until_the_same_process_is_back() {
        let mut incoming = Incoming::default();
        incoming.heard(1);
        assert!(!incoming.opened(7) && !incoming.closed(7, &1));
        incoming.heard(2);
        assert!(!incoming.closed(7, &1) && incoming.closed(7, &2));
        assert!(incoming.opened(7));
        incoming.heard(3);
        assert!(incoming.closed(7, &3) && !incoming.opened(8));
    }
}
