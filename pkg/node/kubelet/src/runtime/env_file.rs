//! Reads variables from a file in an emptyDir volume, for `fileKeyRef`.
//!
//! The format is a part of the shell's: `NAME='value'`, where the value may span lines, and comments after `#`.

use std::io::{self, Read as _};
use std::path::Path;

use kubelet_volumes::volumes::open_file_inside;

/// The kernel limits a whole environment to about this.
const FILE_BYTES_MAX: u64 = 2 << 20;

/// The messages quote nothing of the file, which may hold secrets.
#[derive(Debug, thiserror::Error)]
pub enum EnvFileError {
    #[error(transparent)]
    Read(#[from] io::Error),
    #[error("it is larger than {FILE_BYTES_MAX} bytes")]
    TooLarge,
    #[error("invalid environment variable format at line {line}: {cause}")]
    Format { line: usize, cause: &'static str },
}

/// The value of `key`; `None` if the file or the key is missing.
pub fn read(volume: &Path, path: &str, key: &str) -> Result<Option<String>, EnvFileError> {
    let file = match open_file_inside(volume, path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        opened => opened?,
    };
    let mut bytes = Vec::new();
    if file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)? as u64 > FILE_BYTES_MAX {
        return Err(EnvFileError::TooLarge);
    }
    let text = String::from_utf8_lossy(&bytes).replace("\r\n", "\n");
    Ok(find(text.trim_start_matches('\u{feff}'), key)?.map(str::to_owned))
}

fn find<'a>(text: &'a str, key: &str) -> Result<Option<&'a str>, EnvFileError> {
    let mut rest = text.trim_start();
    while !rest.is_empty() {
        if rest.starts_with('#') {
            rest = split_line(rest).1.trim_start();
            continue;
        }
        let (name, value, after) = assignment(rest).map_err(|cause| EnvFileError::Format {
            line: text[..text.len() - rest.len()].split('\n').count(),
            cause,
        })?;
        if name == key {
            return Ok(Some(value));
        }
        rest = after.trim_start();
    }
    Ok(None)
}

fn split_line(text: &str) -> (&str, &str) {
    text.split_once('\n').unwrap_or((text, ""))
}

/// Returns the name, the value and the following lines.
fn assignment(text: &str) -> Result<(&str, &str, &str), &'static str> {
    let (name, _) = split_line(text).0.split_once('=').ok_or("missing '='")?;
    if name.is_empty() {
        return Err("empty variable name");
    }
    if name.ends_with([' ', '\t']) {
        return Err("whitespace before '=' is not allowed");
    }
    let right = &text[name.len() + 1..];
    if right.chars().next().is_none_or(char::is_whitespace) {
        return Ok((name, "", split_line(right).1));
    }
    let quoted = right.strip_prefix('\'').ok_or("value must be enclosed in single quotes")?;
    let (value, after) = quoted.split_once('\'').ok_or("unclosed single quote")?;
    let (tail, following) = split_line(after);
    if !matches!(tail.trim_start().chars().next(), None | Some('#')) {
        return Err("unexpected content after closing quote");
    }
    Ok((name, value, following))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_literal_and_faults_name_their_line() {
        for (text, expected) in [
            ("# K='no'\n\n  A='1'\nK='$A \\n # x' # why", Ok(Some("$A \\n # x"))),
            ("A='x\nK=y'\nK='two\nlines'", Ok(Some("two\nlines"))),
            ("K= 'x'", Ok(Some(""))),
            ("A=\n", Ok(None)),
            ("A='1'\nK=plain", Err("line 2: value must be enclosed in single quotes")),
            ("K ='x'", Err("line 1: whitespace before '=' is not allowed")),
            ("K='x", Err("line 1: unclosed single quote")),
            ("K='x'y", Err("line 1: unexpected content after closing quote")),
            ("K\nA='1'", Err("line 1: missing '='")),
        ] {
            let expected = expected.map_err(|cause| format!("invalid environment variable format at {cause}"));
            assert_eq!(find(text, "K").map_err(|error| error.to_string()), expected, "{text}");
        }
    }

    #[test]
    fn only_plain_files_inside_the_volume_are_read() {
        let directory = tempfile::tempdir().unwrap();
        let volume = directory.path().join("volume");
        std::fs::create_dir(&volume).unwrap();
        std::fs::write(directory.path().join("outside"), "K='secret'").unwrap();
        std::fs::write(volume.join("windows"), "\u{feff}K='v'\r\n").unwrap();
        std::os::unix::fs::symlink("../outside", volume.join("link")).unwrap();
        let fifo = rustix::fs::FileType::Fifo;
        rustix::fs::mknodat(rustix::fs::CWD, volume.join("pipe"), fifo, rustix::fs::Mode::RWXU, 0).unwrap();
        assert_eq!(read(&volume, "windows", "K").unwrap().as_deref(), Some("v"));
        assert_eq!(read(&volume, "missing", "K").unwrap(), None);
        assert!(read(&volume, "link", "K").is_err() && read(&volume, "pipe", "K").is_err());
    }
}
