//! The text of a file, as an editor or a shell has saved it.

use std::borrow::Cow;

/// A file is no text, from this line on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {0}: expected UTF-8 text: save the file as that")]
pub struct NoText(pub usize);

/// Decodes UTF-8, or the UTF-16 that a byte order mark names, as Windows PowerShell writes it.
///
/// # Errors
/// The file is neither.
pub fn decode(file: &[u8]) -> Result<Cow<'_, str>, NoText> {
    let (text, _, is_malformed) = encoding_rs::UTF_8.decode(file);
    if !is_malformed {
        return Ok(text);
    }
    let valid = text.split(char::REPLACEMENT_CHARACTER).next();
    Err(NoText(valid.unwrap_or_default().split('\n').count()))
}

/// The text of a file in UTF-8, or its bytes if it is no text, as a key or a password may be.
pub fn or_bytes(file: &[u8]) -> Vec<u8> {
    decode(file).map_or_else(|_| file.to_vec(), |text| text.into_owned().into_bytes())
}

#[test]
fn a_byte_order_mark_names_the_encoding_of_text_and_of_nothing_else() {
    let marked = "\u{feff}pässword\r\n";
    let utf16 = |unit: fn(u16) -> [u8; 2]| Vec::from_iter(marked.encode_utf16().flat_map(unit));
    for file in [
        marked.into(),
        utf16(u16::to_le_bytes),
        utf16(u16::to_be_bytes),
    ] {
        assert_eq!(decode(&file).as_deref(), Ok("pässword\r\n"));
    }
    for file in [&b"\xff\xfe\x00\xd8"[..], b"\xff\xfeodd", b"\x80\x81"] {
        assert_eq!(or_bytes(file), file);
    }
    assert_eq!(decode(b"one\r\ntw\xf6\n\xff"), Err(NoText(2)));
}
