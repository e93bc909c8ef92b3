//! The lock that keeps two runs apart. A process on each server holds it for as long as it hears from the run: sshd itself
//! would keep a dead session for hours.

use std::process::Stdio;
use std::time::Duration;

use component_base::programs::shell_word;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader, Lines, Take};
use tokio::process::{Child, ChildStdout};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::Error;
use crate::ssh::{OUTPUT_BYTES_MAX, SshLogin};

const FILE: &str = "/run/coracle-cluster.lock";
/// The holder ends after this time without a heartbeat.
const SILENCE_MAX: Duration = Duration::from_secs(60);
const HEARTBEAT: Duration = Duration::from_secs(2);
/// The run stops after this time without an answer, which is before the holder ends.
const ANSWER_LIMIT: Duration = Duration::from_secs(40);
const HELD: &str = "coracle-lock-held";
const BUSY: &str = "coracle-lock-busy";

/// The holder's script. It answers each line of its input, and also ends when somebody removes the file. It waits a moment for
/// the holder of a run that has just ended.
fn holder(file: &str, silence: Duration) -> String {
    format!(
        "exec 8>>{file}; flock -w 1 8 || {{ echo {BUSY}; exit; }}; echo {HELD}; \
         while timeout {} sh -c \"read -r line\" && [ /proc/self/fd/8 -ef {file} ]; do echo {HELD}; done",
        silence.as_secs_f32()
    )
}

type Answers = Lines<BufReader<Take<ChildStdout>>>;

/// The locks of a run. Dropping this releases them.
#[derive(Default)]
pub(crate) struct MachineLocks {
    /// Each task returns the address of its machine when the lock is lost.
    heartbeats: JoinSet<String>,
}

impl MachineLocks {
    pub async fn take(&mut self, login: &SshLogin) -> Result<(), Error> {
        let line = format!("sh -c {}", shell_word(&holder(FILE, SILENCE_MAX)));
        self.hold(login, login.start_as_root(&line, Stdio::piped()).await?).await
    }

    async fn hold(&mut self, login: &SshLogin, mut holder: Child) -> Result<(), Error> {
        if let Some(output) = holder.stdout.take() {
            let mut answers = BufReader::new(output.take(OUTPUT_BYTES_MAX)).lines();
            // A login script may print something first, in any encoding.
            while let Some(line) = answers.next_line().await.transpose() {
                let line = line.unwrap_or_default();
                if line.ends_with(BUSY) {
                    return Err(Error::Locked { address: login.address.clone(), file: FILE });
                }
                if line.ends_with(HELD) {
                    let address = login.address.clone();
                    #[expect(clippy::disallowed_methods, reason = "the first task that ends names its machine")]
                    self.heartbeats.spawn(async move {
                        send_heartbeats(holder, answers).await;
                        address
                    });
                    return Ok(());
                }
            }
        }
        login.finish(holder).await.and(Err(login.error("cannot take its lock")))
    }

    /// Does the work, but stops it as soon as a lock is lost.
    pub async fn guard<T>(mut self, work: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
        tokio::select! {
            biased;
            Some(lost) = self.heartbeats.join_next() => Err(Error::LockLost(lost.unwrap_or_default())),
            outcome = work => outcome,
        }
    }
}

/// Returns when the holder has ended, or does not answer.
async fn send_heartbeats(mut holder: Child, mut answers: Answers) -> Option<()> {
    let mut input = holder.stdin.take()?;
    loop {
        tokio::select! {
            () = sleep(HEARTBEAT) => input.write_all(b"\n").await.ok()?,
            // It says nothing unasked, so this is its end.
            _ = answers.next_line() => return None,
        }
        timeout(ANSWER_LIMIT, answers.next_line()).await.ok()?.ok()?.filter(|answer| answer == HELD)?;
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)] // A failed expectation is what a test is for.
mod tests {
    use std::path::Path;

    use super::*;

    fn start(file: &Path, silence: Duration) -> Child {
        let script = format!("printf 'Gr\\374ezi\\nWelcome'; {}", holder(file.to_str().unwrap(), silence));
        let mut command = tokio::process::Command::new("sh");
        command.args(["-c", &script]).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap()
    }

    async fn take(file: &Path) -> Result<MachineLocks, Error> {
        let mut locks = MachineLocks::default();
        locks.hold(&SshLogin::default(), start(file, SILENCE_MAX)).await.map(|()| locks)
    }

    #[tokio::test]
    async fn a_holder_that_hears_nothing_ends() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let mut holder = start(file.path(), Duration::from_millis(50));
        let _open = holder.stdin.take();
        assert!(holder.wait_with_output().await.unwrap().stdout.ends_with(format!("{HELD}\n").as_bytes()));
        take(file.path()).await.unwrap();
    }

    #[tokio::test]
    async fn a_second_run_is_refused_until_the_file_is_removed_and_then_the_first_stops() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("lock");
        let first = take(&file).await.unwrap();
        let refusal = take(&file).await.err().unwrap().to_string();
        assert!(refusal.contains("another run") && refusal.contains(FILE), "{refusal}");
        std::fs::remove_file(&file).unwrap();
        let _second = take(&file).await.unwrap();
        assert!(matches!(first.guard(std::future::pending::<Result<(), _>>()).await, Err(Error::LockLost(_))));
    }
}
