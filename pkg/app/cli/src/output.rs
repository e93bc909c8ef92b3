//! Output that never panics. These macros replace the standard ones in the whole crate.
//!
//! A reader such as `head` may leave early. The command then finishes in silence with its usual exit code: SIGPIPE could
//! end a restore or an upgrade halfway.

use std::fmt;
use std::io::{self, IsTerminal as _, Write as _};
use std::sync::OnceLock;

pub use component_base::logging::printable;
use tabwriter::TabWriter;

macro_rules! print {
    ($($text:tt)*) => { $crate::output::to_stdout(format_args!($($text)*)) };
}

macro_rules! println {
    () => { print!("\n") };
    ($($text:tt)*) => { print!("{}\n", format_args!($($text)*)) };
}

macro_rules! eprint {
    ($($text:tt)*) => { $crate::output::to_stderr(format_args!($($text)*)) };
}

macro_rules! eprintln {
    ($($text:tt)*) => { eprint!("{}\n", format_args!($($text)*)) };
}

static FIRST_ERROR: OnceLock<io::Error> = OnceLock::new();

pub fn to_stdout(text: fmt::Arguments<'_>) {
    let mut stdout = io::stdout().lock();
    let written =
        if stdout.is_terminal() { stdout.write_all(for_terminal(text).as_bytes()) } else { stdout.write_fmt(text) };
    if let Err(error) = written.and_then(|()| stdout.flush())
        && error.kind() != io::ErrorKind::BrokenPipe
    {
        FIRST_ERROR.get_or_init(|| error);
    }
}

pub fn to_stderr(text: fmt::Arguments<'_>) {
    // No place is left to report a failure.
    let _ = io::stderr().write_all(for_terminal(text).as_bytes());
}

/// Any message can quote a user's object. Only line breaks and tabs stay, so a text within a line still needs [`printable`].
fn for_terminal(text: fmt::Arguments<'_>) -> String {
    let line = |line: &str| line.split('\t').map(printable).collect::<Vec<_>>().join("\t");
    text.to_string().split('\n').map(line).collect::<Vec<_>>().join("\n")
}

/// An error with its causes. Many errors quote their cause, which then is not repeated.
pub fn with_causes(error: &anyhow::Error) -> String {
    let mut text = error.to_string();
    for cause in error.chain().skip(1).map(ToString::to_string) {
        if !text.contains(&cause) {
            text = format!("{text}: {cause}");
        }
    }
    text
}

/// Fails if output was lost that a reader wanted, as on a full disk.
pub fn check() -> anyhow::Result<()> {
    FIRST_ERROR.get().map_or(Ok(()), |error| anyhow::bail!("cannot write the output: {error}"))
}

pub fn print_table<const N: usize>(head: [&str; N], rows: impl Iterator<Item = [String; N]>) {
    print!("{}", table(head, rows));
}

/// Columns of equal width, the last one without padding.
pub fn table<const N: usize>(head: [&str; N], rows: impl Iterator<Item = [String; N]>) -> String {
    let mut aligned = Vec::new();
    let mut writer = TabWriter::new(&mut aligned);
    // Writing to memory cannot fail.
    for row in std::iter::once(head.map(str::to_owned)).chain(rows) {
        let _ = writeln!(writer, "{}", row.map(|cell| printable(&cell)).join("\t"));
    }
    let _ = writer.flush();
    String::from_utf8_lossy(&aligned).lines().map(|line| line.trim_end().to_owned() + "\n").collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wide_characters_and_tabs_leave_the_columns_aligned() {
        let rows = [["日本", "a"], ["a\tb", ""]].map(|row| row.map(str::to_owned));
        assert_eq!(table(["NAME", "X"], rows.into_iter()), "NAME  X\n日本  a\na\\tb\n");
    }
}
