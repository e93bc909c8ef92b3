//! A file of YAML as people and Windows save it.

use std::fmt::{Debug, Display};

/// Asserts that `read` gives `expected` for each form of `text`, or else a message that names the cause. The text must
/// have indented lines.
pub fn assert_saved_forms<T: PartialEq + Debug, E: Display>(
    text: &str,
    expected: &T,
    read: impl Fn(&[u8]) -> Result<T, E>,
) {
    let of_windows = format!("\u{feff}# Büro\n{text}").replace('\n', "\r\n");
    let harmless = [
        ("unchanged", text.as_bytes().to_vec()),
        ("CRLF", text.replace('\n', "\r\n").into_bytes()),
        ("UTF-16LE", of_windows.encode_utf16().flat_map(u16::to_le_bytes).collect()),
        ("UTF-16BE", of_windows.encode_utf16().flat_map(u16::to_be_bytes).collect()),
        ("byte-order mark", of_windows.into_bytes()),
        ("no-break space in a comment", format!("# note:\u{a0}mine\n{text}").into_bytes()),
        ("tab after a colon", text.replace(": ", ":\t").into_bytes()),
    ];
    for (form, bytes) in harmless {
        assert_eq!(&read(&bytes).unwrap_or_else(|error| panic!("{form}: {error:#}")), expected, "{form}");
    }

    let refused = [
        ("line 1: the text is not UTF-8", [b"# B\xfcro\n", text.as_bytes()].concat()),
        ("a no-break space", text.replacen(": ", ":\u{a0}", 1).into_bytes()),
        ("a no-break space", text.replace("\n  ", "\n\u{a0}\u{a0}").into_bytes()),
        ("tab", text.replace("\n  ", "\n\t").into_bytes()),
    ];
    for (cause, bytes) in refused {
        let outcome = read(&bytes).map_err(|error| format!("{error:#}"));
        assert!(outcome.as_ref().is_err_and(|message| message.contains(cause)), "{cause}: {outcome:?}");
    }
}
