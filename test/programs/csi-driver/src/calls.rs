//! Control of the driver's calls by tests. It uses files in the driver's directory, so it works across restarts of the
//! process.
//!
//! - `calls`: a line `<call> <volume> …` for each received call.
//! - `failing/<call>`: the call fails with the text in this file.
//! - `holding/<call> <volume>`: the call blocks until the file is removed.
//! - `dying/<call>`: the process exits after the work and before the response. This happens once and removes the file.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tonic::{Response, Status};

pub struct Calls(PathBuf);

impl Calls {
    pub fn new(state: &Path) -> Self {
        Self(state.to_owned())
    }

    pub fn note(&self, line: &str) {
        let file = std::fs::OpenOptions::new().create(true).append(true).open(self.0.join("calls"));
        // The test that reads them will notice.
        let _ = file.and_then(|mut file| writeln!(file, "{}", line.trim_end()));
    }

    pub async fn begin(&self, call: &str, volume: &str, more: &str) -> Result<(), Status> {
        self.note(&format!("{call} {volume} {more}"));
        let held = self.0.join("holding").join(format!("{call} {volume}"));
        while held.exists() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        match std::fs::read_to_string(self.0.join("failing").join(call)) {
            Ok(text) => Err(Status::internal(text.trim())),
            Err(_) => Ok(()),
        }
    }

    pub fn end<T>(&self, call: &str, answer: T) -> Result<Response<T>, Status> {
        if std::fs::remove_file(self.0.join("dying").join(call)).is_ok() {
            self.note(&format!("died {call}"));
            std::process::exit(1);
        }
        Ok(Response::new(answer))
    }
}
