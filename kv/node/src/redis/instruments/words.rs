//! The words of a request, abridged for SLOWLOG and MONITOR.

use bytes::Bytes;

/// A copy of the beginnings of the first words of a request.
#[derive(Default)]
pub(super) struct Abridged {
    /// The beginnings, one after the other.
    bytes: Vec<u8>,
    /// For each word, the bytes that are kept and those that are left out.
    lengths: Vec<(usize, usize)>,
    /// Words that are left out.
    more: usize,
}

impl Abridged {
    /// Replaces the contents by at most `most` words, with at most `longest` bytes of each.
    pub(super) fn fill<'a>(
        &mut self,
        mut words: impl Iterator<Item = &'a Bytes>,
        most: usize,
        longest: usize,
    ) {
        self.bytes.clear();
        self.lengths.clear();
        for word in words.by_ref().take(most) {
            let kept = word.len().min(longest);
            self.bytes.extend_from_slice(&word[..kept]);
            self.lengths.push((kept, word.len() - kept));
        }
        self.more = words.count();
        // Their number takes the place of a word.
        if self.more > 0 && self.lengths.pop().is_some() {
            self.more += 1;
        }
    }

    /// The words. What is left out is counted in Redis's way.
    pub(super) fn words(&self) -> Vec<Bytes> {
        let (mut at, more) = (0, self.more);
        let word = |&(kept, cut): &(usize, usize)| {
            let mut word = self.bytes[at..at + kept].to_vec();
            at += kept;
            if cut > 0 {
                word.extend(format!("... ({cut} more bytes)").bytes());
            }
            Bytes::from(word)
        };
        let rest = (more > 0).then(|| format!("... ({more} more arguments)").into());
        self.lengths.iter().map(word).chain(rest).collect()
    }
}

/// A copy of at most `most` words with at most `longest` bytes of each.
pub(super) fn abridged(words: &[Bytes], most: usize, longest: usize) -> Vec<Bytes> {
    let mut abridged = Abridged::default();
    abridged.fill(words.iter(), most, longest);
    abridged.words()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_left_out_is_counted() {
        let all = ["a", "bcdef", "g", "h"].map(Bytes::from);
        assert_eq!(abridged(&all, 4, 5), all);
        let expected = ["a", "bc... (3 more bytes)", "... (2 more arguments)"];
        assert_eq!(abridged(&all, 3, 2), expected);
    }
}
