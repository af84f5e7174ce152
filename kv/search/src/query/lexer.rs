//! Splits the text of a query into tokens for the parser. Punctuation that has no meaning separates
//! tokens, as white space does.

/// What separates the words of a phrase. Unlike in a document, `$` does not.
const PHRASE_SEPARATORS: &[u8] = b" \t\n\x0c\r!\"#%&'()*+,-./:;<=>?@[]^`{|}~";

/// A token of a query. Its text still has the backslashes of escapes: see [`unescaped`].
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Token<'a> {
    Word(&'a [u8]),
    /// A word that is a number.
    Number(&'a [u8]),
    /// The text between two quotation marks.
    Quoted(&'a [u8]),
    /// The text between the quotation marks of `w'…'`.
    Wildcard(&'a [u8]),
    /// The name after `@`.
    Field(&'a [u8]),
    /// The name after `$`.
    Parameter(&'a [u8]),
    /// A word, number, quoted text or parameter with a wildcard. The flags say whether there is a
    /// star before it, and whether there is one after it.
    Starred(Box<Token<'a>>, [bool; 2]),
    /// `=>`.
    Arrow,
    /// A punctuation character that has a meaning.
    Mark(u8),
    End,
}

#[derive(Clone)]
pub(super) struct Lexer<'a> {
    pub(super) text: &'a [u8],
    /// The offset in `text` of the next byte to read.
    pub(super) at: usize,
    /// From dialect 2 on, there are single quotes, wildcard patterns and numbers such as `.5`.
    pub(super) dialect: usize,
}

fn is_in_word(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_' || !byte.is_ascii()
}

/// The length of the word at the start of `text`, or 0 if there is none.
pub(super) fn word_len(text: &[u8]) -> usize {
    let mut len = 0;
    loop {
        len += match text[len..] {
            [b'\\', next, ..] if next.is_ascii() && !next.is_ascii_alphanumeric() => 2,
            [byte, ..] if is_in_word(byte) => 1,
            _ => return len,
        };
    }
}

/// The length of the number at the start of `text`, or 0 if there is none.
fn number_len(text: &[u8], dialect: usize) -> usize {
    let digits = |from: usize| {
        let rest = text.iter().skip(from);
        Some(from + rest.take_while(|byte| byte.is_ascii_digit()).count()).filter(|to| *to > from)
    };
    let is = |at: usize, any: &[u8]| text.get(at).is_some_and(|byte| any.contains(byte));
    let sign = usize::from(is(0, b"+-"));
    // Dialect 1 knows it only in lower case, so `-Info` negates a word there.
    let is_infinity =
        |word: &[u8]| word == b"inf" || dialect > 1 && word.eq_ignore_ascii_case(b"inf");
    if text.get(sign..sign + 3).is_some_and(is_infinity) {
        return sign + 3;
    }
    // In dialect 1 a plus separates tokens.
    let signs: &[u8] = if dialect > 1 { b"+-" } else { b"-" };
    let sign = usize::from(is(0, signs));
    let begins_with_point = dialect > 1 && is(sign, b".") && digits(sign + 1).is_some();
    let Some(mut len) = digits(sign).or(begins_with_point.then_some(sign)) else {
        return 0;
    };
    if is(len, b".") {
        len = digits(len + 1).unwrap_or(len + usize::from(dialect > 1));
    }
    if is(len, b"eE") {
        len = digits(len + 1 + usize::from(is(len + 1, signs))).unwrap_or(len);
    }
    len
}

/// Returns the offset of the first unescaped byte of `text` that is one of `any`.
pub(super) fn find(text: &[u8], any: &[u8]) -> Option<usize> {
    let mut at = 0;
    while !any.contains(text.get(at)?) {
        at += 1 + usize::from(text[at] == b'\\');
    }
    Some(at)
}

/// Removes each backslash that escapes an ASCII character other than a letter or a digit.
pub(super) fn unescaped(text: &[u8]) -> Vec<u8> {
    let (mut plain, mut bytes) = (Vec::with_capacity(text.len()), text.iter().peekable());
    while let Some(byte) = bytes.next() {
        let is_escaped =
            |next: &&u8| *byte == b'\\' && next.is_ascii() && !next.is_ascii_alphanumeric();
        plain.push(*bytes.next_if(is_escaped).unwrap_or(byte));
    }
    plain
}

/// Splits the text between two quotation marks into its words, which keep their escapes.
pub(super) fn phrase_words(text: &[u8], dialect: usize) -> Vec<&[u8]> {
    // Dialect 1 reads the usual tokens, so `3.14` is one word. Redis refuses a phrase with any
    // other token, and here it is split as in the later dialects.
    if dialect == 1 {
        let (at, mut words) = (0, Vec::new());
        let mut lexer = Lexer { text, at, dialect };
        loop {
            match lexer.next() {
                Token::Word(word) | Token::Number(word) => words.push(word),
                Token::End => return words,
                _ => break,
            }
        }
    }
    let (mut rest, mut words) = (text, Vec::new());
    while !rest.is_empty() {
        let len = find(rest, PHRASE_SEPARATORS).unwrap_or(rest.len());
        words.extend((len > 0).then_some(&rest[..len]));
        rest = rest.get(len + 1..).unwrap_or_default();
    }
    words
}

impl<'a> Lexer<'a> {
    pub(super) fn rest(&self) -> &'a [u8] {
        &self.text[self.at..]
    }

    pub(super) fn skip_space(&mut self) {
        self.at = self.text.len() - self.rest().trim_ascii_start().len();
    }

    /// Takes these bytes if they come next, and returns whether they did.
    pub(super) fn takes_text(&mut self, text: &[u8]) -> bool {
        let is_next = self.rest().starts_with(text);
        self.at += if is_next { text.len() } else { 0 };
        is_next
    }

    pub(super) fn peek(&self) -> Token<'a> {
        self.clone().next()
    }

    /// Takes this token if it comes next, and returns whether it did.
    pub(super) fn takes(&mut self, token: &Token<'_>) -> bool {
        let mut ahead = self.clone();
        let is_next = ahead.next() == *token;
        self.at = if is_next { ahead.at } else { self.at };
        is_next
    }

    pub(super) fn next(&mut self) -> Token<'a> {
        loop {
            if let [b'w', quoted @ ..] = self.rest()
                && let Some(text) = self.quoted(quoted).filter(|_| self.dialect > 1)
            {
                self.at += text.len() + 3;
                return Token::Wildcard(text);
            }
            let before = self.takes_text(b"*");
            if let Some(token) = self.text_token() {
                return match [before, self.takes_text(b"*")] {
                    [false, false] => token,
                    open => Token::Starred(token.into(), open),
                };
            } else if before {
                return Token::Mark(b'*');
            } else if self.takes_text(b"=>") {
                return Token::Arrow;
            }
            let Some((first, rest)) = self.rest().split_first() else {
                return Token::End;
            };
            self.at += 1;
            if let (b'@', len @ 1..) = (first, word_len(rest)) {
                self.at += len;
                return Token::Field(&rest[..len]);
            } else if b"\"|(){}[]:;-~%".contains(first) {
                return Token::Mark(*first);
            }
        }
    }

    /// The text between the quotation mark that `text` begins with and the matching one.
    pub(super) fn quoted(&self, text: &'a [u8]) -> Option<&'a [u8]> {
        let (mark, after) = text
            .split_first()
            .filter(|(mark, _)| b"\"'".contains(mark))?;
        (*mark == b'"' || self.dialect > 1).then_some(())?;
        Some(&after[..find(after, &[*mark])?])
    }

    /// Takes a word, number, quoted text or parameter, if one begins here. Only these tokens may
    /// have stars around them.
    fn text_token(&mut self) -> Option<Token<'a>> {
        let rest = self.rest();
        let (len, token) = match rest {
            _ if let Some(text) = self.quoted(rest) => (text.len() + 2, Token::Quoted(text)),
            [b'$', after @ ..] => {
                let len = Some(word_len(after)).filter(|len| *len > 0)?;
                (len + 1, Token::Parameter(&after[..len]))
            }
            _ => match (word_len(rest), number_len(rest, self.dialect)) {
                (0, 0) => return None,
                (word, number) if word > number => (word, Token::Word(&rest[..word])),
                (_, number) => (number, Token::Number(&rest[..number])),
            },
        };
        self.at += len;
        Some(token)
    }
}
