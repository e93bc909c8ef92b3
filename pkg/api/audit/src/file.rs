//! The log file: one event on each line. A full file is renamed to `NAME-TIME.EXTENSION`, as upstream does it.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use apimachinery::stored_time::{credible, is_in_future};
use component_base::logging::is_unprintable;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};

const TIME: &str = "%Y-%m-%dT%H-%M-%S.%3f";

/// When files are renamed and removed. Zero means no limit.
#[derive(Clone, Copy, Debug)]
pub struct LogRotation {
    pub bytes_max: u64,
    pub backups_max: usize,
    pub days_max: u32,
}

/// Its methods wait for the disk.
pub struct RotatingFile {
    /// `-` stands for standard output.
    path: PathBuf,
    rotation: LogRotation,
    /// The file and its length; `None` after an error.
    open: Option<(File, u64)>,
    is_failing: bool,
}

impl RotatingFile {
    pub fn open(path: &Path, rotation: LogRotation) -> io::Result<Self> {
        let mut log = Self { path: path.to_owned(), rotation, open: None, is_failing: false };
        if !log.is_stdout() {
            log.open = Some(log.create()?);
        }
        Ok(log)
    }

    fn is_stdout(&self) -> bool {
        self.path == Path::new("-")
    }

    fn directory(&self) -> &Path {
        self.path.parent().filter(|directory| !directory.as_os_str().is_empty()).unwrap_or(Path::new("."))
    }

    fn create(&self) -> io::Result<(File, u64)> {
        DirBuilder::new().recursive(true).mode(0o700).create(self.directory())?;
        let file = File::options().append(true).create(true).mode(0o600).open(&self.path)?;
        let length = file.metadata()?.len();
        Ok((file, length))
    }

    /// Returns false if the event was not written.
    pub fn append(&mut self, event: &str) -> bool {
        let written = self.write(line_of(event).as_bytes());
        match (&written, std::mem::replace(&mut self.is_failing, written.is_err())) {
            (Err(error), false) => tracing::error!(file = %self.path.display(), %error, "cannot write the audit log"),
            (Ok(()), true) => tracing::info!("writing the audit log works again"),
            _ => {}
        }
        written.is_ok()
    }

    fn write(&mut self, line: &[u8]) -> io::Result<()> {
        if self.is_stdout() {
            return io::stdout().write_all(line);
        }
        let (mut file, mut length) = self.open.take().map_or_else(|| self.create(), Ok)?;
        if self.rotation.bytes_max > 0 && length > 0 && length + line.len() as u64 > self.rotation.bytes_max {
            self.rotate(Timestamp::now())?;
            (file, length) = self.create()?;
        }
        if let Err(error) = file.write_all(line) {
            // Half a line would spoil the next one.
            let _ = file.set_len(length);
            return Err(error);
        }
        self.open = Some((file, length + line.len() as u64));
        Ok(())
    }

    /// Renames the file, and removes the backups beyond the limits.
    fn rotate(&self, now: Timestamp) -> io::Result<()> {
        let start = format!("{}-", self.path.file_stem().unwrap_or_default().display());
        let end = self.path.extension().map(|extension| format!(".{}", extension.display())).unwrap_or_default();
        fs::rename(&self.path, self.directory().join(format!("{start}{}{end}", now.strftime(TIME))))?;
        let time_of = |name: &str| {
            let time = DateTime::strptime(TIME, name.strip_prefix(&start)?.strip_suffix(&end)?).ok()?;
            TimeZone::UTC.to_timestamp(time).ok()
        };
        let files = fs::read_dir(self.directory())?.flatten();
        let mut backups: Vec<_> =
            files.filter_map(|file| Some((time_of(file.file_name().to_str()?)?, file.path()))).collect();
        // A file from the future must not push out the later ones.
        backups.sort_by_key(|(time, _)| (is_in_future(*time, now), std::cmp::Reverse(*time)));
        let LogRotation { backups_max, days_max, .. } = self.rotation;
        let age_max = SignedDuration::from_hours(24 * i64::from(days_max));
        for (newer, (time, path)) in backups.into_iter().enumerate() {
            if (backups_max > 0 && newer >= backups_max)
                || (days_max > 0 && now.duration_since(credible(time, now)) > age_max)
            {
                fs::remove_file(path)?;
            }
        }
        Ok(())
    }
}

/// The event's JSON with a line break. JSON leaves the control characters above ASCII as they are, and terminals obey them.
fn line_of(event: &str) -> String {
    let mut line = String::with_capacity(event.len() + 1);
    for sign in event.chars() {
        if !is_unprintable(sign) {
            line.push(sign);
        } else if sign.is_ascii_whitespace() {
            // JSON has these only between its tokens.
            line.push(' ');
        } else {
            line.push_str(&format!("\\u{:04x}", u32::from(sign)));
        }
    }
    line + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_is_one_printable_line_with_the_same_meaning() {
        let event = serde_json::json!({"name": "a\n\u{1b}\u{7f}\u{85}\u{9b}\u{2028}ä"});
        let line = line_of(&format!("{event:#}"));
        assert!(!line.strip_suffix('\n').unwrap().contains(is_unprintable), "{line:?}");
        assert_eq!(serde_json::from_str::<serde_json::Value>(&line).unwrap(), event);
    }

    #[test]
    fn full_files_are_renamed_and_old_ones_removed() {
        let directory = tempfile::tempdir().unwrap();
        let old = ["audit-2020-01-01T00-00-00.000.log", "audit-notes.log"];
        old.iter().for_each(|name| fs::write(directory.path().join(name), "").unwrap());
        let path = directory.path().join("audit.log");
        let mut log = RotatingFile::open(&path, LogRotation { bytes_max: 10, backups_max: 5, days_max: 30 }).unwrap();
        assert!(["1234", "5678", "9"].iter().all(|event| log.append(event)));
        let read = |file: io::Result<fs::DirEntry>| fs::read_to_string(file.unwrap().path()).unwrap();
        let mut texts: Vec<String> = fs::read_dir(directory.path()).unwrap().map(read).collect();
        texts.sort();
        assert_eq!(texts, ["", "1234\n5678\n", "9\n"]);
        assert!(directory.path().join(old[1]).exists());
    }

    #[test]
    fn a_file_from_the_future_pushes_out_no_later_one() {
        let directory = tempfile::tempdir().unwrap();
        let future = directory.path().join("audit-2999-01-01T00-00-00.000.log");
        fs::write(&future, "").unwrap();
        let rotation = LogRotation { bytes_max: 10, backups_max: 1, days_max: 30 };
        let mut log = RotatingFile::open(&directory.path().join("audit.log"), rotation).unwrap();
        assert!(["1234", "5678", "9"].iter().all(|event| log.append(event)));
        assert!(!future.exists());
    }
}
