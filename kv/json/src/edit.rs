//! Changes at the places that a path has matched.

use crate::{Place, Value};
use std::collections::BTreeMap;

/// The places that lie within no other, each once, in order.
pub fn outermost(mut places: Vec<Place>) -> Vec<Place> {
    places.sort_unstable();
    places.dedup_by(|later, outer| later.starts_with(outer));
    places
}

impl<'a> Value<'a> {
    /// The value at a place.
    pub fn at(&mut self, place: &[u32]) -> Option<&mut Value<'a>> {
        place.iter().try_fold(self, |value, position| match value {
            Value::Array(elements) => elements.get_mut(*position as usize),
            Value::Object(members) => Some(&mut members.get_mut(*position as usize)?.1),
            _ => None,
        })
    }

    /// Removes the values at [`outermost`] places, none of which is the root.
    pub fn remove(&mut self, places: &[Place]) {
        let mut by_parent = BTreeMap::<&[u32], Vec<u32>>::new();
        for (last, parent) in places.iter().filter_map(|place| place.split_last()) {
            by_parent.entry(parent).or_default().push(*last);
        }
        // The deepest first: a removal shifts what lies behind it.
        for (parent, positions) in by_parent.into_iter().rev() {
            let (mut gone, mut at) = (positions.into_iter().peekable(), 0..);
            let mut stays = || gone.next_if_eq(&at.next().unwrap_or(0)).is_none();
            match self.at(parent) {
                Some(Value::Array(elements)) => elements.retain(|_| stays()),
                Some(Value::Object(members)) => members.retain(|_| stays()),
                _ => {}
            }
        }
    }

    /// Applies a merge patch of RFC 7396.
    pub fn merge(&mut self, patch: &Value<'a>) {
        let Value::Object(changes) = patch else {
            *self = patch.clone();
            return;
        };
        let mut members = match std::mem::take(self) {
            Value::Object(members) => members,
            _ => Vec::new(),
        };
        let mut left = BTreeMap::from_iter(changes.iter().map(|(name, change)| (&**name, change)));
        members.retain_mut(|(name, value)| match left.remove(&**name) {
            Some(Value::Null) => false,
            Some(change) => {
                value.merge(change);
                true
            }
            None => true,
        });
        for (name, change) in changes
            .iter()
            .filter(|(name, _)| left.contains_key(&**name))
        {
            if !matches!(change, Value::Null) {
                let mut value = Value::Null;
                value.merge(change);
                members.push((name.clone(), value));
            }
        }
        *self = Value::Object(members);
    }
}

#[cfg(test)]
mod tests {
    use crate::*;

    fn parsed(text: &str) -> Value<'_> {
        Value::parse(text.as_bytes()).unwrap()
    }

    #[test]
    fn what_is_removed_does_not_shift_what_is_removed_next() {
        let mut root = parsed(r#"[1,[1,2,{"a":1,"b":[1]}],1,2,[[1]]]"#);
        let found = Path::parse(b"$..[?@==1||@[0]==1&&@[1]!=2]")
            .unwrap()
            .select(&root, FREE);
        let places = outermost(found.unwrap().into_iter().map(|(place, _)| place).collect());
        root.remove(&places);
        assert_eq!(root.to_document(0).unwrap(), b"[[2,{}],2,[]]");
    }

    #[test]
    fn a_merge_removes_nulls_and_replaces_all_but_objects() {
        let mut root = parsed(r#"{"a":1,"b":{"c":1,"d":[1]},"e":1}"#);
        root.merge(&parsed(
            r#"{"z":{"y":null},"a":null,"b":{"d":[null]},"e":{"f":1},"x":null}"#,
        ));
        let expected = br#"{"b":{"c":1,"d":[null]},"e":{"f":1},"z":{}}"#;
        assert_eq!(root.to_document(0).unwrap(), expected);
    }
}
