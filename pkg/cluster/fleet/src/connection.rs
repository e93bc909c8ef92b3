//! The one SSH connection to a machine, which all commands and tunnels share. A firewall may allow only a few: `ufw limit
//! ssh` refuses the sixth in 30 s, and counts the refused ones too.

use std::fs::{File, Permissions};
use std::io::{self, Read as _, Seek as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use component_base::backoff::exponential_delay;
use tempfile::TempDir;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, sleep_until};

/// Runs the master of the connection, given as arguments after its directory. When standard input closes, which it does however
/// this process ends, the script ends the master and removes the directory.
const KEEPER: &str = r#"folder=$1; shift; exec 3<&0; trap : HUP INT TERM
"$@" 3<&- & master=$!
{ read -r _ <&3; kill $master; } 2>/dev/null & watcher=$!
wait $master || kill $master 2>/dev/null
kill $watcher 2>/dev/null; rm -rf "$folder""#;
/// The path of a socket has about 100 bytes, of which we need 25 and ssh 17.
const PARENT_BYTES_MAX: usize = 50;
/// The limit for a login, which may go through a bastion.
const LOGIN_LIMIT: Duration = Duration::from_secs(60);
/// ssh does not announce its socket.
const SOCKET_PAUSE: Duration = Duration::from_millis(10);
const FIRST_PAUSE: Duration = Duration::from_secs(3);
/// A firewall has forgotten the earlier attempts after this time.
const LONGEST_PAUSE: Duration = Duration::from_secs(35);
const MESSAGE_BYTES_MAX: u64 = 64 << 10;

/// The time from one attempt to the next. Jitter would shorten it, and firewalls count the attempts.
fn pause_after(attempts: u32) -> Duration {
    exponential_delay(FIRST_PAUSE, LONGEST_PAUSE, attempts.saturating_sub(1))
}

/// A private directory whose path is short, and has no character that ssh would expand.
fn socket_directory(parents: impl IntoIterator<Item = PathBuf>) -> io::Result<TempDir> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "/._-".contains(c);
    let fits = |text: &str| text.starts_with('/') && text.len() <= PARENT_BYTES_MAX && text.chars().all(is_plain);
    let create = |parent: &Path| {
        tempfile::Builder::new().prefix("coracle-ssh-").permissions(Permissions::from_mode(0o700)).tempdir_in(parent)
    };
    let mut fitting = parents.into_iter().filter(|parent| parent.to_str().is_some_and(fits));
    fitting.find_map(|parent| create(&parent).ok()).map_or_else(|| create(Path::new("/tmp")), Ok)
}

/// The process that holds a connection. Dropping it closes the connection.
#[derive(Debug)]
struct SshMaster {
    keeper: Child,
    messages: File,
    socket: PathBuf,
    _directory: TempDir,
}

impl SshMaster {
    /// `ssh` returns the command of a master with this socket.
    fn start(ssh: impl FnOnce(&Path) -> Command) -> io::Result<Self> {
        let parents = std::env::var_os("XDG_RUNTIME_DIR").map(PathBuf::from).into_iter().chain([std::env::temp_dir()]);
        let directory = socket_directory(parents)?;
        let socket = directory.path().join("s");
        let messages = tempfile::tempfile_in(directory.path())?;
        let ssh = ssh(&socket);
        let mut keeper = Command::new("/bin/sh");
        keeper.args(["-c", KEEPER, "sh"]).arg(directory.path()).arg(ssh.get_program()).args(ssh.get_args());
        let keeper = keeper.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(messages.try_clone()?).spawn()?;
        Ok(Self { keeper, messages, socket, _directory: directory })
    }

    fn runs(&mut self) -> bool {
        matches!(self.keeper.try_wait(), Ok(None))
    }

    fn is_connected(&mut self) -> bool {
        self.runs() && self.socket.exists()
    }

    /// Waits for the login. The error has the messages of ssh.
    async fn connected(mut self) -> Result<Self, String> {
        let deadline = Instant::now() + LOGIN_LIMIT;
        while self.runs() && Instant::now() < deadline {
            if self.socket.exists() {
                return Ok(self);
            }
            sleep(SOCKET_PAUSE).await;
        }
        let mut bytes = Vec::new();
        let read =
            self.messages.rewind().and_then(|()| (&self.messages).take(MESSAGE_BYTES_MAX).read_to_end(&mut bytes));
        Err(read.map_or_else(|error| error.to_string(), |_| String::from_utf8_lossy(&bytes).into_owned()))
    }
}

impl Drop for SshMaster {
    fn drop(&mut self) {
        // This closes the keeper's input first, so it ends at once.
        let _ = self.keeper.wait();
    }
}

#[derive(Debug, Default)]
struct ConnectionState {
    master: Option<SshMaster>,
    /// The attempts since the last connection that lasted, and the time of the last one.
    attempts: u32,
    attempted: Option<Instant>,
    /// Why the last attempt failed.
    failure: Option<String>,
}

impl ConnectionState {
    fn next_attempt(&self) -> Instant {
        self.attempted.map_or_else(Instant::now, |attempted| attempted + pause_after(self.attempts))
    }
}

#[derive(Debug, Default)]
pub(crate) struct SshConnection(Mutex<ConnectionState>);

/// What ssh printed when it failed.
#[derive(Debug, PartialEq, thiserror::Error)]
#[error("{0}")]
pub struct SshLoginFailure(pub String);

impl SshConnection {
    /// Returns the socket of the connection, and connects if there is none. After a failed attempt, it repeats that attempt's
    /// messages until the next one is due.
    pub async fn socket(&self, ssh: impl FnOnce(&Path) -> Command) -> Result<PathBuf, SshLoginFailure> {
        let mut state = self.0.lock().await;
        if let Some(mut master) = state.master.take() {
            if master.is_connected() {
                return Ok(state.master.insert(master).socket.clone());
            }
            if state.attempted.is_some_and(|attempted| attempted.elapsed() > LONGEST_PAUSE) {
                state.attempts = 0;
            }
        }
        if let Some(failure) = state.failure.as_ref().filter(|_| Instant::now() < state.next_attempt()) {
            return Err(SshLoginFailure(failure.clone()));
        }
        sleep_until(state.next_attempt()).await;
        state.attempts += 1;
        state.attempted = Some(Instant::now());
        let master = SshMaster::start(ssh).map_err(|error| SshLoginFailure(format!("cannot start ssh: {error}")))?;
        let master = master.connected().await;
        state.failure = master.as_ref().err().cloned();
        Ok(state.master.insert(master.map_err(SshLoginFailure)?).socket.clone())
    }

    /// Waits until [`Self::socket`] would try again.
    pub async fn until_due(&self) {
        let state = self.0.lock().await;
        let due = state.failure.as_ref().map(|_| state.next_attempt());
        drop(state);
        sleep_until(due.unwrap_or_else(Instant::now)).await;
    }

    pub async fn close(&self) {
        self.0.lock().await.master = None;
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)] // A failed expectation is what a test is for.
mod tests {
    use std::cell::Cell;

    use super::*;

    /// Stands in for a master: the script gets the socket as `$0`.
    fn master(script: &str, socket: &Path) -> Command {
        let mut command = Command::new("sh");
        command.args(["-c", script]).arg(socket);
        command
    }

    const CONNECTS: &str = r#"echo $$ >"$0.pid"; : >"$0"; exec sleep 600"#;

    #[test]
    fn attempts_stay_below_the_limit_of_ufw() {
        let mut times = vec![Duration::ZERO];
        for attempts in 1..100 {
            times.push(times[times.len() - 1] + pause_after(attempts));
        }
        assert!(times.windows(5).all(|five| five[4] - five[0] > Duration::from_secs(30)), "{times:?}");
        assert!(pause_after(u32::MAX) > Duration::from_secs(30), "a block must end");
    }

    #[test]
    fn the_socket_has_a_short_and_private_directory() {
        let parent = tempfile::tempdir().unwrap();
        let unfit = ["x".repeat(80), "%h".to_owned(), "a b".to_owned()].map(|name| parent.path().join(name));
        unfit.iter().for_each(|directory| std::fs::create_dir(directory).unwrap());
        let directory = socket_directory(unfit.into_iter().chain(["/missing".into()])).unwrap();
        assert_eq!(directory.path().parent(), Some(Path::new("/tmp")));
        assert_eq!(directory.path().metadata().unwrap().permissions().mode() & 0o777, 0o700);
    }

    #[tokio::test]
    async fn commands_share_a_connection_until_it_is_lost() {
        let connection = SshConnection::default();
        let socket = async || connection.socket(|socket| master(CONNECTS, socket)).await.unwrap();
        let (first, second) = tokio::join!(socket(), socket());
        assert_eq!(first, second);
        std::fs::remove_file(&first).unwrap();
        connection.0.lock().await.attempted = None;
        let third = socket().await;
        assert!(third.exists() && !first.parent().unwrap().exists());
        connection.close().await;
        assert!(!third.parent().unwrap().exists());
    }

    #[tokio::test]
    async fn a_failure_is_not_repeated_at_once() {
        let connection = SshConnection::default();
        let attempts = Cell::new(0);
        let refused = |socket: &Path| {
            attempts.set(attempts.get() + 1);
            master("echo refused >&2", socket)
        };
        // A long pause, however slow this machine is.
        connection.0.lock().await.attempts = 9;
        for _ in 0..3 {
            assert_eq!(connection.socket(refused).await, Err(SshLoginFailure("refused\n".to_owned())));
        }
        assert_eq!(attempts.get(), 1);
    }

    #[tokio::test]
    async fn the_keeper_cleans_up_when_this_process_ends() {
        let mut master = SshMaster::start(|socket| master(CONNECTS, socket)).unwrap().connected().await.unwrap();
        let pid = std::fs::read_to_string(master.socket.with_extension("pid")).unwrap();
        drop(master.keeper.stdin.take());
        master.keeper.wait().unwrap();
        assert!(!master.socket.parent().unwrap().exists() && !Path::new("/proc").join(pid.trim()).exists());
    }
}
