//! Logging to standard error: time, level, target, message, fields.
//!
//! Any part of an entry may quote a user's text. So the whole entry is escaped here, and callers log texts as they are.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::io::Write as _;
use std::panic::PanicHookInfo;

use tracing::{Event, Subscriber};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::{FormatTime as _, SystemTime};
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields, MakeWriter};
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{EnvFilter, fmt};

/// journald makes a new entry of whatever follows the first 48 KiB of a line.
const ENTRY_BYTES_MAX: usize = 32 << 10;

/// Why logging cannot start.
#[derive(Debug, thiserror::Error)]
pub enum LoggingError {
    #[error("--log-level {level:?}: {why}")]
    Filter { level: String, why: tracing_subscriber::filter::ParseError },
    #[error("logging has already been started")]
    Started,
}

/// Starts logging at `level` (`info`, `debug` or a filter such as `info,kubelet=debug`); `RUST_LOG` overrides it. The
/// libraries for Raft, HTTP and backups stay at `warn`: their other messages are noise that no user can act on. rustls
/// logs only if a feature is on, which only tests ask for.
pub fn init(level: &str) -> Result<(), LoggingError> {
    let quiet = "openraft=error,hyper=warn,h2=warn,tower=warn,rustls=off,hyper_rustls=off,kube_client=warn,tonic=warn,\
         netlink_proto=error,rustic_core=warn";
    let filter = match std::env::var("RUST_LOG") {
        Ok(spec) => EnvFilter::try_new(spec),
        Err(_) => EnvFilter::try_new(format!("{quiet},{level}")),
    };
    let filter = filter.map_err(|why| LoggingError::Filter { level: level.to_owned(), why })?;
    subscriber(filter, std::io::stderr).try_init().map_err(|_| LoggingError::Started)
}

fn subscriber(
    filter: EnvFilter,
    output: impl for<'a> MakeWriter<'a> + Send + Sync + 'static,
) -> impl Subscriber + Send + Sync {
    fmt()
        .with_env_filter(filter)
        .with_writer(output)
        .with_ansi(false)
        // The report of a closed pipe would go to the same pipe, and panic.
        .log_internal_errors(false)
        .map_event_format(OneLine)
        .finish()
}

/// A format whose entries are made [`one_line`].
struct OneLine<F>(F);

impl<S, N, F> FormatEvent<S, N> for OneLine<F>
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
    F: FormatEvent<S, N>,
{
    fn format_event(&self, context: &FmtContext<'_, S, N>, mut out: Writer<'_>, event: &Event<'_>) -> std::fmt::Result {
        let mut entry = String::new();
        self.0.format_event(context, Writer::new(&mut entry), event)?;
        out.write_str(&one_line(entry.strip_suffix('\n').unwrap_or(&entry)))
    }
}

/// Makes each panic an entry of the log. It goes around the subscriber, which may be filtered, absent or the cause.
pub fn log_panics() {
    std::panic::set_hook(Box::new(|panic| {
        // No place is left to report a failure.
        let _ = std::io::stderr().write_all(panic_entry(panic).as_bytes());
    }));
}

fn panic_entry(panic: &PanicHookInfo<'_>) -> String {
    let mut time = String::new();
    // A string takes every write.
    let _ = SystemTime.format_time(&mut Writer::new(&mut time));
    let thread = std::thread::current();
    let thread = thread.name().unwrap_or("<unnamed>");
    let place = panic.location().map(ToString::to_string).unwrap_or_default();
    let message = panic.payload_as_str().unwrap_or_default();
    let trace = Backtrace::capture();
    let trace = if trace.status() == BacktraceStatus::Captured { format!("\n{trace}") } else { String::new() };
    one_line(&format!("{time} ERROR thread '{thread}' panicked at {place}: {message}{trace}"))
}

/// The entry as a printable line of a limited length, with its line break.
fn one_line(entry: &str) -> String {
    let mut line = printable(entry);
    if line.len() > ENTRY_BYTES_MAX {
        line.truncate(line.floor_char_boundary(ENTRY_BYTES_MAX));
        line.push('…');
    }
    line + "\n"
}

/// Whether the character can end a line or control a terminal.
pub fn is_unprintable(sign: char) -> bool {
    sign.is_control() || matches!(sign, '\u{2028}' | '\u{2029}')
}

/// Escapes the characters with which a user's text could add lines, or rewrite the administrator's terminal.
pub fn printable(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for sign in text.chars() {
        if is_unprintable(sign) {
            escaped.extend(sign.escape_default());
        } else {
            escaped.push(sign);
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    const FORGED: &str = "x\r\nERROR marker \u{1b}[2J\u{9b}\u{2028}ä";

    fn logged(write: impl FnOnce()) -> String {
        let file = tempfile::NamedTempFile::new().unwrap();
        tracing::subscriber::with_default(subscriber(EnvFilter::new("info"), file.reopen().unwrap()), write);
        std::fs::read_to_string(file.path()).unwrap()
    }

    #[test]
    fn no_part_of_an_entry_adds_a_line_or_controls_the_terminal() {
        let log = logged(|| {
            let _span = tracing::info_span!("span", name = %FORGED).entered();
            let error = std::io::Error::other(FORGED);
            tracing::warn!(shown = %FORGED, text = FORGED, error = &error as &dyn std::error::Error, "{FORGED}");
        });
        let line = log.strip_suffix('\n').unwrap();
        assert!(!line.contains(is_unprintable), "{log:?}");
        assert_eq!(line.matches(r"x\r\nERROR marker").count(), 5, "{line}");
        assert!(line.contains(r"shown=x\r\nERROR marker \u{1b}[2J\u{9b}\u{2028}ä "), "{line}");
    }

    #[test]
    fn a_long_entry_is_cut_before_the_journal_splits_it() {
        let log = logged(|| tracing::warn!("{}", "ä\n".repeat(ENTRY_BYTES_MAX)));
        assert!(log.len() < 48 << 10 && log.ends_with("…\n"), "{}", log.len());
    }

    /// The hook is that of the whole process, so the test runs again in one of its own.
    #[test]
    fn a_panic_is_one_line() {
        if std::env::var_os("IS_PANICKING").is_some() {
            log_panics();
            panic!("{FORGED}");
        }
        let mut again = Command::new(std::env::current_exe().unwrap());
        again.args(["a_panic_is_one_line", "--nocapture"]).env("IS_PANICKING", "1");
        let log = String::from_utf8(again.output().unwrap().stderr).unwrap();
        let line = log.lines().find(|line| line.contains(" panicked at ")).unwrap();
        assert!(line.contains(&printable(FORGED)), "{log:?}");
    }
}
