//! Calls the functions of `remote.sh` through the system's `ssh`, so that keys, agents, bastions and the checks of host keys
//! are the user's own.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::{Arc, LazyLock};

use component_base::programs::shell_word;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};

use crate::Error;
use crate::connection::SshConnection;

const FUNCTIONS: &str = include_str!("remote.sh");
/// The same directory and lock as in `remote.sh`. The transfer holds no lock, because a lost connection can stall it for hours.
const STAGE: &str = "set -e; d=/usr/local/lib/coracle-cluster; rm -rf $d.*; mkdir -p $d.$$; \
                     tar -xzf - --no-same-owner -C $d.$$; exec 9>/run/coracle-cluster-step.lock; flock 9; rm -rf $d; mv $d.$$ $d";
/// These enclose the output of a function; a login script may print something around it.
const BEGIN: &str = "coracle-output\n";
const END: &str = "coracle-end\n";
pub(crate) const OUTPUT_BYTES_MAX: u64 = 4 << 20;
/// How often a command is tried if its connection breaks.
const ATTEMPTS_MAX: usize = 5;
/// The exit code of ssh for its own failures.
const SSH_FAILED: i32 = 255;

/// These override the user's configuration, which is meant for a person at a terminal. Several connections open at once, so none
/// may ask a question.
const OPTIONS: [&str; 12] = [
    "-T",
    "-oBatchMode=yes",
    "-oConnectTimeout=10",
    "-oConnectionAttempts=1",
    "-oServerAliveInterval=5",
    "-oServerAliveCountMax=6",
    "-oClearAllForwardings=yes",
    "-oForwardX11=no",
    "-oPermitLocalCommand=no",
    "-oControlPersist=no",
    "-oLogLevel=ERROR",
    "-oEscapeChar=none",
];
const WITH_COMMAND: &str = "-oSessionType=default";

/// The overrides of later versions that this ssh knows; it refuses the others. `IgnoreUnknown` would replace the user's list.
static NEWER_OPTIONS: LazyLock<Vec<&str>> = LazyLock::new(|| {
    let is_known = |option: &&str| {
        std::process::Command::new("ssh").args([option, "-V"]).output().is_ok_and(|output| output.status.success())
    };
    let all = ["-oRemoteCommand=none", "-oStdinNull=no", "-oForkAfterAuthentication=no", "-oChannelTimeout=none"];
    all.into_iter().chain([WITH_COMMAND]).filter(is_known).collect()
});

#[derive(Clone, Debug, Default)]
pub(crate) struct SshLogin {
    pub address: String,
    pub user: Option<String>,
    pub port: Option<u16>,
    pub config: Option<PathBuf>,
    pub connection: Arc<SshConnection>,
}

/// What a process of ssh is for.
#[derive(Clone, Copy)]
enum SshPurpose<'a> {
    Master,
    Command(&'a str),
    /// To `HOST:PORT`.
    Tunnel(&'a str),
}

impl SshLogin {
    /// Equal for two logins on the same machine.
    pub fn place(&self) -> (String, u16) {
        (self.address.to_lowercase(), self.port.unwrap_or(22))
    }

    pub fn error(&self, why: impl ToString) -> Error {
        Error::Machine { address: self.address.clone(), why: why.to_string() }
    }

    fn ssh(&self, socket: &Path, purpose: SshPurpose<'_>) -> std::process::Command {
        let mut command = std::process::Command::new("ssh");
        let newer =
            NEWER_OPTIONS.iter().filter(|option| **option != WITH_COMMAND || matches!(purpose, SshPurpose::Command(_)));
        command.args(OPTIONS).args(newer).arg("-S").arg(socket);
        self.config.iter().for_each(|file| _ = command.arg("-F").arg(file));
        command.args(self.user.iter().flat_map(|user| ["-l", user])).args(self.port.map(|port| format!("-p{port}")));
        match purpose {
            SshPurpose::Master => command.args(["-oControlMaster=yes", "-N", "--", &self.address]),
            SshPurpose::Command(line) => command.args(["-oControlMaster=no", "--", &self.address, line]),
            SshPurpose::Tunnel(to) => command.args(["-oControlMaster=no", "-W", to, "--", &self.address]),
        };
        command
    }

    async fn socket(&self) -> Result<PathBuf, Error> {
        let socket = self.connection.socket(|socket| self.ssh(socket, SshPurpose::Master)).await;
        socket.map_err(|failure| self.error(explain(&failure.0).unwrap_or_else(|| "ssh cannot log in".to_owned())))
    }

    fn start(&self, socket: &Path, purpose: SshPurpose<'_>, input: Stdio) -> Result<Child, Error> {
        let mut command = Command::from(self.ssh(socket, purpose));
        command.kill_on_drop(true).stdin(input).stdout(Stdio::piped()).stderr(Stdio::piped());
        command.spawn().map_err(|error| self.error(format!("cannot start ssh: {error}")))
    }

    /// Starts a command line as root, whatever the user's shell is.
    pub async fn start_as_root(&self, line: &str, input: Stdio) -> Result<Child, Error> {
        let line = format!("echo {} >&2; [ $(id -u) = 0 ] || exec sudo -n {line}; exec {line}", BEGIN.trim());
        self.start(&self.socket().await?, SshPurpose::Command(&format!("sh -c {}", shell_word(&line))), input)
    }

    /// Runs a command again on a new connection if the old one breaks, so the command must be safe to repeat.
    async fn repeating(&self, run: impl AsyncFn() -> Result<String, Error>) -> Result<String, Error> {
        // A machine that cannot be reached at all fails at once.
        self.socket().await?;
        let mut outcome = run().await;
        for _ in 1..ATTEMPTS_MAX {
            if !matches!(outcome, Err(Error::Disconnected(_))) {
                break;
            }
            self.connection.until_due().await;
            if self.socket().await.is_ok() {
                outcome = run().await;
            }
        }
        outcome
    }

    /// Returns the output of a function.
    pub async fn call(&self, function: &str, arguments: &[&str]) -> Result<String, Error> {
        let arguments: Vec<String> = arguments.iter().map(|argument| shell_word(argument)).collect();
        // The shell reads a block to its end first, so it never runs half of a script.
        let script = format!(
            "{{\n{FUNCTIONS}\nprintf %s '{BEGIN}'\n{function} {}\nprintf %s '{END}'\n}} </dev/null\n",
            arguments.join(" ")
        );
        let output = self.repeating(async || {
            let mut child = self.start_as_root("sh -s", Stdio::piped()).await?;
            let input = child.stdin.take();
            // If this fails, the end of ssh says why.
            let writing = async { input?.write_all(script.as_bytes()).await.ok() };
            tokio::join!(writing, self.finish(child)).1
        });
        let output = output.await?;
        let own = output.split_once(BEGIN).and_then(|(_, rest)| rest.rsplit_once(END));
        Ok(own.ok_or_else(|| self.error("its SSH server did not run the command"))?.0.to_owned())
    }

    /// Unpacks a release archive on the machine.
    pub async fn stage(&self, archive: &Path) -> Result<(), Error> {
        let staging = self.repeating(async || {
            let file = std::fs::File::open(archive).map_err(Error::file(archive))?;
            self.finish(self.start_as_root(&format!("sh -c {}", shell_word(STAGE)), file.into()).await?).await
        });
        staging.await.map(drop)
    }

    /// Connects a stream to `HOST:PORT` as the machine sees it.
    pub async fn forward(&self, mut stream: TcpStream, to: &str) -> Result<(), Error> {
        let mut child = self.start(&self.socket().await?, SshPurpose::Tunnel(to), Stdio::piped())?;
        if let (Some(mut output), Some(mut input)) = (child.stdout.take(), child.stdin.take()) {
            let (mut from_client, mut to_client) = stream.split();
            tokio::select! {
                _ = tokio::io::copy(&mut from_client, &mut input) => {}
                _ = tokio::io::copy(&mut output, &mut to_client) => {}
            }
        }
        Ok(())
    }

    /// Waits for the end of a command, and returns its output.
    pub async fn finish(&self, mut child: Child) -> Result<String, Error> {
        async fn read(from: Option<impl tokio::io::AsyncRead + Unpin>) -> Option<String> {
            let mut bytes = Vec::new();
            from?.take(OUTPUT_BYTES_MAX).read_to_end(&mut bytes).await.ok()?;
            Some(String::from_utf8_lossy(&bytes).into_owned())
        }
        let (output, errors) = tokio::join!(read(child.stdout.take()), read(child.stderr.take()));
        match child.wait().await.map_err(|error| self.error(error))? {
            status if status.success() => Ok(output.unwrap_or_default()),
            status if status.code() == Some(SSH_FAILED) => Err(Error::Disconnected(self.address.clone())),
            status => Err(self.error(explain(&errors.unwrap_or_default()).unwrap_or_else(|| format!("ssh: {status}")))),
        }
    }
}

/// The cause in the messages of ssh, sudo or `remote.sh`.
fn explain(errors: &str) -> Option<String> {
    // What comes before is from a login script.
    let errors = errors.split_once(BEGIN).map_or(errors, |(_, own)| own);
    let known = [
        (
            "IDENTIFICATION HAS CHANGED",
            "its SSH host key has changed; if you expect that, remove the old key with `ssh-keygen -R`",
        ),
        ("Host key verification failed", "its SSH host key is not known; connect once with ssh to check and accept it"),
        ("a password is required", "its user needs sudo without a password, or must be root"),
    ];
    let known = known.into_iter().find(|(sign, _)| errors.contains(sign)).map(|(_, cause)| cause);
    let own = errors.split_once("error: ").map(|(_, cause)| cause);
    let cause = known.or(own).or_else(|| errors.lines().rfind(|line| !line.trim().is_empty()))?;
    // The machine must not control the user's terminal.
    Some(cause.trim().replace('\n', "\n    ").replace(|c: char| c.is_control() && c != '\n', ""))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)] // A failed expectation is what a test is for.
mod tests {
    use super::*;

    #[test]
    fn a_value_stays_text_in_the_shell() {
        for text in ["", "a b", "it's", "$(echo no) `echo no` $HOME", "a\nb\\", "'; echo no; '", "*"] {
            let script = format!("printf %s {}", shell_word(text));
            let output = std::process::Command::new("sh").args(["-c", &script]).output().unwrap();
            assert_eq!(String::from_utf8_lossy(&output.stdout), text);
        }
    }

    #[test]
    fn a_login_script_does_not_hide_the_cause() {
        let errors = format!("stty: error: no terminal\nWelcome{BEGIN}error: the cause\n");
        assert_eq!(explain(&errors).as_deref(), Some("the cause"));
        assert_eq!(explain(&format!("Welcome\n{BEGIN}")), None);
    }
}
