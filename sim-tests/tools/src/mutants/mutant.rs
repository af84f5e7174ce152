//! A known bug as data.

/// A known bug.
#[derive(Clone, Copy, Debug)]
pub struct Mutant {
    /// Family and number, such as `E01`.
    pub id: &'static str,
    /// The bug shows only under an exact interleaving.
    pub star: bool,
    /// The wrong behaviour.
    pub what: &'static str,
    /// Where the bug occurred; or its consequence, or the rule that it breaks.
    pub seen: &'static str,
    /// The replacements that put it back.
    pub edits: &'static [Edit],
    /// The tests most likely to notice it, the cheapest first: `package/module::prefix of a name`.
    /// Unit tests are in the module `lib`. Empty: no test notices the bug yet.
    pub tests: &'static [&'static str],
}

/// A textual replacement.
#[derive(Clone, Copy, Debug)]
pub struct Edit {
    /// `package::name`: the function, constant or type in which the text begins, in whatever file.
    pub place: &'static str,
    /// The text to replace. It must occur exactly once in the items of that name.
    pub before: &'static str,
    /// The new text.
    pub after: &'static str,
}

impl Edit {
    /// The package, and the name of the item.
    pub fn package_and_item(&self) -> (&'static str, &'static str) {
        self.place.split_once("::").unwrap_or((self.place, ""))
    }
}

/// A shorthand for an [`Edit`].
pub const fn edit(place: &'static str, before: &'static str, after: &'static str) -> Edit {
    Edit {
        place,
        before,
        after,
    }
}
