//! Reads a log for `kubectl logs`: the last lines, lines since a time, and new lines as they are written (using
//! inotify).

use std::fs;
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use component_base::watcher::{DirectoryWatcher, WatchFlags};
use jiff::Timestamp;
use tokio::sync::{mpsc, watch};

use super::{parse, rotate};

/// The request's options.
#[derive(Clone, Debug, Default)]
pub struct LogOptions {
    pub follow: bool,
    pub tail_lines: Option<usize>,
    pub since: Option<Timestamp>,
    pub timestamps: bool,
    pub limit_bytes: Option<u64>,
    /// `Some(true)` for standard error only, `Some(false)` for standard output only.
    pub only_stderr: Option<bool>,
}

/// The number of chunks queued for a slow client.
pub const QUEUE: usize = 16;
const CHUNK: usize = 64 * 1024;
/// The times of files are coarser than those of lines.
const CLOCK_TICK: Duration = Duration::from_secs(1);
/// How long the last lines of a container may take to reach the file after its exit.
const LAST_LINES: Duration = Duration::from_millis(200);

/// Sends the log in chunks until its end or, with `follow`, until `ended` reports the container's exit.
pub async fn stream(
    path: PathBuf,
    options: LogOptions,
    mut ended: watch::Receiver<bool>,
    out: mpsc::Sender<Result<Bytes, io::Error>>,
) {
    if let Err(error) = stream_inner(&path, &options, &mut ended, &out).await {
        let _ = out.send(Err(error)).await;
    }
}

async fn stream_inner(
    path: &Path,
    options: &LogOptions,
    ended: &mut watch::Receiver<bool>,
    out: &mpsc::Sender<Result<Bytes, io::Error>>,
) -> io::Result<()> {
    let mut writer = LogWriter { options, left: options.limit_bytes, is_inside_line: false, out };
    let watcher = if options.follow { Some(watcher(path)?) } else { None };
    let mut part = LogFileExtent::open(path, options.tail_lines)?;
    // The rotated parts come first, unless only the last lines are requested.
    if options.tail_lines.is_none() {
        for part in rotate::parts(path) {
            if !writer.whole_part(&part).await? {
                return Ok(());
            }
        }
    }
    let mut pending: Vec<u8> = Vec::new();
    let Some(watcher) = &watcher else {
        return read_on(&mut part.until_now(), &mut pending, &mut writer).await.map(drop);
    };
    let mut file = part.file;
    loop {
        if !read_on(&mut file, &mut pending, &mut writer).await? {
            return Ok(());
        }
        if moved(&file, path) {
            // The log was rotated: the old file was read to its end above, so continue with the new one.
            read_on(&mut file, &mut pending, &mut writer).await?;
            file = open(path)?;
            continue;
        }
        let over = *ended.borrow();
        tokio::select! {
            changed = watcher.changed() => changed?,
            _ = ended.changed(), if !over => {}
            () = tokio::time::sleep(LAST_LINES), if over => {
                read_on(&mut file, &mut pending, &mut writer).await?;
                return Ok(());
            }
            () = out.closed() => return Ok(()),
        }
    }
}

fn open(path: &Path) -> io::Result<fs::File> {
    fs::File::open(path)
}

/// The log at the time of the request. Only followers read what the container writes later.
struct LogFileExtent {
    /// Positioned at the first requested line.
    file: fs::File,
    /// The length at the time of the request.
    length: u64,
}

impl LogFileExtent {
    fn open(path: &Path, tail_lines: Option<usize>) -> io::Result<Self> {
        let mut file = open(path)?;
        let end = file.metadata()?.len();
        let start = tail_lines.map_or(Ok(0), |lines| tail_offset(&mut file, end, lines))?;
        file.seek(SeekFrom::Start(start))?;
        Ok(Self { file, length: end - start })
    }

    fn until_now(&mut self) -> impl io::Read {
        (&mut self.file).take(self.length)
    }
}

fn moved(file: &fs::File, path: &Path) -> bool {
    use std::os::unix::fs::MetadataExt as _;
    match (file.metadata(), fs::metadata(path)) {
        (Ok(open), Ok(named)) => open.ino() != named.ino(),
        _ => false,
    }
}

/// Reads to the end of the file and sends complete lines. Returns false when the client needs no more.
async fn read_on(file: &mut impl io::Read, pending: &mut Vec<u8>, writer: &mut LogWriter<'_>) -> io::Result<bool> {
    let mut chunk = vec![0u8; CHUNK];
    loop {
        let count = file.read(&mut chunk)?;
        if count == 0 {
            return Ok(true);
        }
        pending.extend_from_slice(chunk.get(..count).unwrap_or_default());
        let end = pending.iter().rposition(|b| *b == b'\n').map_or(0, |at| at + 1);
        let lines: Vec<u8> = pending.drain(..end).collect();
        if !writer.lines(&lines).await? {
            return Ok(false);
        }
        // Lines that are left out need no client, so nothing else would make this task give way.
        tokio::task::yield_now().await;
    }
}

struct LogWriter<'a> {
    options: &'a LogOptions,
    left: Option<u64>,
    /// The last piece that was sent did not end its line.
    is_inside_line: bool,
    out: &'a mpsc::Sender<Result<Bytes, io::Error>>,
}

impl LogWriter<'_> {
    async fn whole_part(&mut self, path: &Path) -> io::Result<bool> {
        let mut file = open(path)?;
        // No line is younger than its file.
        let modified = Timestamp::try_from(file.metadata()?.modified()?).map_err(io::Error::other)?;
        if self.options.since.is_some_and(|since| modified + CLOCK_TICK < since) {
            return Ok(true);
        }
        if path.extension().is_some_and(|e| e == "gz") {
            read_on(&mut flate2::read::MultiGzDecoder::new(file), &mut Vec::new(), self).await
        } else {
            read_on(&mut file, &mut Vec::new(), self).await
        }
    }

    /// Sends the requested ones of these lines. Returns false if the client is gone or has everything it asked for.
    async fn lines(&mut self, raw: &[u8]) -> io::Result<bool> {
        let mut out = Vec::with_capacity(raw.len());
        for line in raw.split_inclusive(|b| *b == b'\n') {
            let Some(entry) = parse::line(line) else { continue };
            if self.options.only_stderr.is_some_and(|stderr| stderr != entry.stderr) {
                continue;
            }
            if let Some(since) = self.options.since
                && entry.timestamp().is_some_and(|at| at < since)
            {
                continue;
            }
            if self.options.timestamps && !self.is_inside_line {
                out.extend_from_slice(entry.padded_time().as_bytes());
                out.push(b' ');
            }
            out.extend_from_slice(entry.text);
            self.is_inside_line = entry.partial;
            if !entry.partial {
                out.push(b'\n');
            }
        }
        if let Some(left) = &mut self.left {
            let keep = usize::try_from(*left).unwrap_or(usize::MAX).min(out.len());
            out.truncate(keep);
            *left -= keep as u64;
        }
        if !out.is_empty() && self.out.send(Ok(Bytes::from(out))).await.is_err() {
            return Ok(false);
        }
        Ok(self.left != Some(0))
    }
}

/// The offset of the last `lines` lines before `end`. An incomplete last line does not count.
fn tail_offset(file: &mut fs::File, end: u64, lines: usize) -> io::Result<u64> {
    let mut position = end;
    let mut found = 0usize;
    let mut chunk = vec![0u8; CHUNK];
    while position > 0 {
        let size = CHUNK.min(usize::try_from(position).unwrap_or(CHUNK));
        position -= size as u64;
        file.seek(SeekFrom::Start(position))?;
        let part = chunk.get_mut(..size).unwrap_or_default();
        file.read_exact(part)?;
        for (at, _) in part.iter().enumerate().rev().filter(|(_, b)| **b == b'\n') {
            // Counting from the end, the first newline ends the last line and the next one precedes it.
            if found == lines {
                return Ok(position + at as u64 + 1);
            }
            found += 1;
        }
    }
    Ok(0)
}

/// Watches a file and its directory for changes.
fn watcher(path: &Path) -> io::Result<DirectoryWatcher> {
    let events = WatchFlags::MODIFY | WatchFlags::CREATE | WatchFlags::MOVED_FROM | WatchFlags::MOVED_TO;
    DirectoryWatcher::new(path.parent().unwrap_or(Path::new("/")), events)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn log(lines: usize) -> String {
        (0..lines).map(|n| format!("2026-01-01T00:00:{n:02}.000000000Z stdout F line{n}\n")).collect()
    }

    async fn read(path: &Path, options: LogOptions) -> String {
        let (sender, mut receiver) = mpsc::channel(QUEUE);
        let (_ended, watch) = watch::channel(true);
        let task = tokio::spawn(stream(path.to_owned(), options, watch, sender));
        let mut text = String::new();
        while let Some(piece) = receiver.recv().await {
            text.push_str(&String::from_utf8_lossy(&piece.expect("read")));
        }
        task.await.expect("ended");
        text
    }

    #[tokio::test]
    async fn tail_since_limit_and_timestamps() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("0.log");
        fs::write(&path, log(5)).expect("written");
        fs::write(directory.path().join("0.log.20250101-000000"), "2025-01-01T00:00:00Z stderr F old\n")
            .expect("written");
        let base = LogOptions::default();
        assert_eq!(read(&path, base.clone()).await, "old\nline0\nline1\nline2\nline3\nline4\n");
        assert_eq!(read(&path, LogOptions { tail_lines: Some(2), ..base.clone() }).await, "line3\nline4\n");
        assert_eq!(read(&path, LogOptions { tail_lines: Some(0), ..base.clone() }).await, "");
        assert_eq!(
            read(&path, LogOptions { tail_lines: Some(9), limit_bytes: Some(8), ..base.clone() }).await,
            "line0\nli"
        );
        let since = "2026-01-01T00:00:04Z".parse().ok();
        let since = LogOptions { since, timestamps: true, ..base.clone() };
        assert_eq!(read(&path, since).await, "2026-01-01T00:00:04.000000000Z line4\n");
        assert_eq!(read(&path, LogOptions { only_stderr: Some(true), ..base }).await, "old\n");
    }

    #[tokio::test]
    async fn a_rotated_part_is_read_in_chunks_and_only_if_it_is_young_enough() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("0.log");
        let rotated = directory.path().join("0.log.20250101-000000");
        fs::write(&path, "").expect("written");
        fs::write(&rotated, log(60).repeat(1000)).expect("written");
        let (sender, mut receiver) = mpsc::channel(QUEUE);
        tokio::spawn(stream(path.clone(), LogOptions::default(), watch::channel(true).1, sender));
        assert!(receiver.recv().await.expect("a piece").expect("read").len() <= CHUNK);

        fs::File::open(&rotated).and_then(|file| file.set_modified(std::time::UNIX_EPOCH)).expect("set");
        let since = "2026-01-01T00:00:00Z".parse().ok();
        assert_eq!(read(&path, LogOptions { since, ..LogOptions::default() }).await, "");
    }

    #[tokio::test]
    async fn the_end_is_where_it_was_when_it_was_asked_for() {
        use std::io::Write as _;
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("0.log");
        fs::write(&path, log(3)).expect("written");
        let mut grows = fs::OpenOptions::new().append(true).open(&path).expect("opened");
        for (tail_lines, want) in
            [(Some(1), "line2\n"), (Some(2), "line1\nline2\n"), (Some(9), "line0\nline1\nline2\n"), (Some(0), "")]
        {
            let mut part = LogFileExtent::open(&path, tail_lines).expect("opened");
            let before = fs::metadata(&path).expect("there").len();
            grows.write_all(b"2026-01-01T00:01:00Z stdout F more\n").expect("written");
            let (out, mut receiver) = mpsc::channel(QUEUE);
            let options = LogOptions { tail_lines, ..LogOptions::default() };
            let mut writer = LogWriter { options: &options, left: None, is_inside_line: false, out: &out };
            read_on(&mut part.until_now(), &mut Vec::new(), &mut writer).await.expect("read");
            drop(out);
            let mut text = Vec::new();
            while let Some(piece) = receiver.recv().await {
                text.extend(piece.expect("read"));
            }
            assert_eq!(String::from_utf8_lossy(&text), want, "{tail_lines:?}");
            grows.set_len(before).expect("cut");
        }
        grows.write_all(b"2026-01-01T00:01:00Z stdout F half a li").expect("written");
        let last = LogOptions { tail_lines: Some(1), ..LogOptions::default() };
        assert_eq!(read(&path, last).await, "line2\n", "a line that is not whole yet does not count");
    }

    #[tokio::test]
    async fn following_sees_new_lines_and_rotation() {
        use std::io::Write as _;
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("0.log");
        fs::write(&path, log(1)).expect("written");
        let (sender, mut receiver) = mpsc::channel(QUEUE);
        let (ended, watch) = watch::channel(false);
        let options = LogOptions { follow: true, ..LogOptions::default() };
        let task = tokio::spawn(stream(path.clone(), options, watch, sender));
        let mut next = async || {
            let piece = tokio::time::timeout(Duration::from_secs(5), receiver.recv()).await.expect("in time");
            piece.map(|p| String::from_utf8_lossy(&p.expect("read")).into_owned())
        };
        assert_eq!(next().await.as_deref(), Some("line0\n"));
        let mut file = fs::OpenOptions::new().append(true).open(&path).expect("opened");
        file.write_all(b"2026-01-01T00:01:00Z stdout F more\n").expect("written");
        assert_eq!(next().await.as_deref(), Some("more\n"));
        fs::rename(&path, directory.path().join("0.log.20260101-000000")).expect("moved");
        fs::write(&path, b"2026-01-01T00:02:00Z stdout P ne").expect("written");
        let mut file = fs::OpenOptions::new().append(true).open(&path).expect("opened");
        file.write_all(b"w\n").expect("written");
        assert_eq!(next().await.as_deref(), Some("new"));
        ended.send(true).expect("sent");
        assert_eq!(next().await, None);
        task.await.expect("ended");
    }

    #[tokio::test]
    async fn a_long_line_has_one_timestamp_of_the_full_width() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let log = ["01.5Z stdout P lo", "02Z stdout F ng", "03-05:00 stdout F next"];
        fs::write(&file, log.map(|line| format!("2026-01-01T00:00:{line}\n")).concat()).unwrap();
        let text = read(file.path(), LogOptions { timestamps: true, ..LogOptions::default() }).await;
        assert_eq!(text, "2026-01-01T00:00:01.500000000Z long\n2026-01-01T00:00:03.000000000-05:00 next\n");
    }
}
