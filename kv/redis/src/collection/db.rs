//! Any keyspace behind one type: the commands of collections are compiled once, and end with `?`
//! both at an error for the client and at a failure of the keyspace.

use crate::channels::Classes;
use crate::{Deadline, Keyspace, KeyspaceMut, Now, Patch, Reply, Stat};
use bytes::Bytes;
use std::cell::{Cell, RefCell};

/// The error is the command's reply, unless the keyspace has failed.
pub(crate) type CommandResult<T> = Result<T, Reply>;

/// The methods of [`Keyspace`] and [`KeyspaceMut`] that collections need.
pub(crate) trait Db {
    fn now(&self) -> Now;
    /// See [`Keyspace::level`].
    fn level(&self) -> u32;
    fn stat(&self, key: &Bytes) -> CommandResult<Option<Stat>>;
    fn read(&self, key: &Bytes, len: usize) -> CommandResult<Bytes>;
    fn page(&self, key: &Bytes, number: u64) -> CommandResult<Option<Bytes>>;
    fn spend(&self, work: u64) -> CommandResult<()>;
    fn allocate(&self, bytes: usize) -> CommandResult<()>;
    fn roam(&self) -> CommandResult<()>;
    fn is_copy(&self) -> bool;
    fn may_cut(&self) -> bool;
    fn patch(&self, key: &Bytes, patch: Patch) -> CommandResult<()>;
    fn patch_groups(&self, key: &Bytes, patch: Patch) -> CommandResult<()>;
    /// Sets a string. `is_renewed`: see [`KeyspaceMut::renew`].
    fn set(
        &self,
        key: &Bytes,
        value: Bytes,
        deadline: Option<Deadline>,
        is_renewed: bool,
    ) -> CommandResult<()>;
    fn delete(&self, key: &Bytes) -> CommandResult<bool>;
    fn notify(&self, class: Classes, event: &'static str, key: &Bytes);
}

/// Does something for each element of a command. After a failure of the keyspace it goes on, so a
/// coordinator learns in one run which pages all of them lack.
pub(crate) fn for_each<T>(
    all: impl IntoIterator<Item = T>,
    mut visit: impl FnMut(T) -> CommandResult<()>,
) -> CommandResult<()> {
    let mut result = Ok(());
    for one in all {
        match visit(one) {
            failed @ Err(Reply::Null) => result = failed,
            other => other?,
        }
    }
    result
}

/// Runs something that changes nothing.
pub(crate) fn reading<K: Keyspace>(
    keys: &mut K,
    run: impl FnOnce(&dyn Db) -> CommandResult<Reply>,
) -> Result<Reply, K::Error> {
    Erased::run(keys, None, run)
}

/// Runs something that may change keys.
pub(crate) fn writing<K: KeyspaceMut>(
    keys: &mut K,
    run: impl FnOnce(&dyn Db) -> CommandResult<Reply>,
) -> Result<Reply, K::Error> {
    Erased::run(keys, Some(|keys| keys), run)
}

type Mutable<K> = fn(&mut K) -> &mut dyn KeyspaceMut<Error = <K as Keyspace>::Error>;

struct Erased<'a, K: Keyspace> {
    keys: RefCell<&'a mut K>,
    mutable: Option<Mutable<K>>,
    failure: Cell<Option<K::Error>>,
}

impl<K: Keyspace> Erased<'_, K> {
    fn run(
        keys: &mut K,
        mutable: Option<Mutable<K>>,
        run: impl FnOnce(&dyn Db) -> CommandResult<Reply>,
    ) -> Result<Reply, K::Error> {
        let (keys, failure) = (RefCell::new(keys), Cell::new(None));
        let erased = Erased {
            keys,
            mutable,
            failure,
        };
        let (Ok(reply) | Err(reply)) = run(&erased);
        erased.failure.take().map_or(Ok(reply), Err)
    }

    fn with<T>(&self, call: impl FnOnce(&mut K) -> Result<T, K::Error>) -> CommandResult<T> {
        call(&mut self.keys.borrow_mut()).map_err(|failure| {
            self.failure.set(self.failure.take().or(Some(failure)));
            Reply::Null
        })
    }

    fn mutable(&self) -> CommandResult<Mutable<K>> {
        self.mutable
            .ok_or_else(|| Reply::error("a write was sent as a read"))
    }
}

impl<K: Keyspace> Db for Erased<'_, K> {
    fn now(&self) -> Now {
        self.keys.borrow().now()
    }

    fn level(&self) -> u32 {
        self.keys.borrow().level()
    }

    fn stat(&self, key: &Bytes) -> CommandResult<Option<Stat>> {
        self.with(|keys| keys.stat(key))
    }

    fn read(&self, key: &Bytes, len: usize) -> CommandResult<Bytes> {
        self.with(|keys| keys.read(key, 0..len))
    }

    fn page(&self, key: &Bytes, number: u64) -> CommandResult<Option<Bytes>> {
        self.with(|keys| keys.page(key, number))
    }

    fn spend(&self, work: u64) -> CommandResult<()> {
        self.with(|keys| keys.spend(work))
    }

    fn allocate(&self, bytes: usize) -> CommandResult<()> {
        self.with(|keys| keys.allocate(bytes))
    }

    fn roam(&self) -> CommandResult<()> {
        self.with(K::roam)
    }

    fn is_copy(&self) -> bool {
        (self.mutable).is_some_and(|mutable| mutable(&mut self.keys.borrow_mut()).is_copy())
    }

    fn may_cut(&self) -> bool {
        (self.mutable).is_some_and(|mutable| mutable(&mut self.keys.borrow_mut()).may_cut())
    }

    fn patch(&self, key: &Bytes, patch: Patch) -> CommandResult<()> {
        let mutable = self.mutable()?;
        self.with(|keys| mutable(keys).patch(key, patch))
    }

    fn patch_groups(&self, key: &Bytes, patch: Patch) -> CommandResult<()> {
        let mutable = self.mutable()?;
        self.with(|keys| mutable(keys).patch_groups(key, patch))
    }

    fn set(
        &self,
        key: &Bytes,
        value: Bytes,
        deadline: Option<Deadline>,
        is_renewed: bool,
    ) -> CommandResult<()> {
        let mutable = self.mutable()?;
        self.with(|keys| {
            mutable(keys).set(key, value, deadline)?;
            if is_renewed {
                mutable(keys).renew(key);
            }
            Ok(())
        })
    }

    fn delete(&self, key: &Bytes) -> CommandResult<bool> {
        let mutable = self.mutable()?;
        self.with(|keys| mutable(keys).delete(key))
    }

    fn notify(&self, class: Classes, event: &'static str, key: &Bytes) {
        if let Some(mutable) = self.mutable {
            mutable(&mut self.keys.borrow_mut()).notify(class, event, key);
        }
    }
}
