//! Calls the functions of `remote.sh` through the system's `ssh`, so that keys, agents, bastions and the checks of host keys
//! are the user's own.

use std::path::{Path, PathBuf};
use std::process::Stdio;

use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};

use crate::Error;

const FUNCTIONS: &str = include_str!("remote.sh");
/// The same folder and lock as in `remote.sh`.
const STAGE: &str = "set -e; exec 9>/run/coracle-cluster-step.lock; flock 9; d=/usr/local/lib/coracle-cluster; \
                     rm -rf $d; mkdir -p $d; tar -xzf - --no-same-owner -C $d";
const LOCK: &str = "flock -n /run/coracle-cluster.lock sh -c \"echo locked; cat\" || echo busy";
/// Precedes the output of a function; a login script may print something before it.
const BEGIN: &str = "coracle-output\n";
const OUTPUT_BYTES_MAX: u64 = 4 << 20;

#[derive(Clone, Debug, Default)]
pub(crate) struct Login {
    pub address: String,
    pub user: Option<String>,
    pub port: Option<u16>,
    pub config: Option<PathBuf>,
}

/// Makes a text one word for the shell.
fn quote(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}

impl Login {
    /// Equal for two logins on the same machine.
    pub fn place(&self) -> (String, u16) {
        (self.address.to_lowercase(), self.port.unwrap_or(22))
    }

    pub fn error(&self, why: impl ToString) -> Error {
        Error::Machine { address: self.address.clone(), why: why.to_string() }
    }

    /// Several run at once, so none may ask a question.
    fn ssh(&self, options: &[&str]) -> Command {
        let mut command = Command::new("ssh");
        command.args([
            "-T",
            "-oBatchMode=yes",
            "-oConnectTimeout=10",
            "-oServerAliveInterval=5",
            "-oServerAliveCountMax=6",
        ]);
        self.config.iter().for_each(|file| _ = command.arg("-F").arg(file));
        command.args(self.user.iter().flat_map(|user| ["-l", user])).args(self.port.map(|port| format!("-p{port}")));
        command.args(options).args(["--", &self.address]).kill_on_drop(true);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command
    }

    fn start(&self, command: &mut Command) -> Result<Child, Error> {
        command.spawn().map_err(|error| self.error(format!("cannot start ssh: {error}")))
    }

    /// Runs a command line as root, whatever the user's shell is.
    fn as_root(&self, line: &str) -> Command {
        let mut command = self.ssh(&[]);
        command.arg(format!("sh -c {}", quote(&format!("[ $(id -u) = 0 ] || exec sudo -n {line}; exec {line}"))));
        command
    }

    /// Returns the output of a function.
    pub async fn call(&self, function: &str, arguments: &[&str]) -> Result<String, Error> {
        let arguments: Vec<String> = arguments.iter().map(|argument| quote(argument)).collect();
        // The shell reads a block to its end first, so it never runs half of a script.
        let script =
            format!("{{\n{FUNCTIONS}\nprintf %s '{BEGIN}'\n{function} {}\n}} </dev/null\n", arguments.join(" "));
        let mut child = self.start(&mut self.as_root("sh -s"))?;
        let input = child.stdin.take();
        // If this fails, the end of ssh says why.
        let writing = async move { input?.write_all(script.as_bytes()).await.ok() };
        let output = tokio::join!(writing, self.finish(child)).1?;
        let output = output.split_once(BEGIN).ok_or_else(|| self.error("its SSH server did not run the command"))?;
        Ok(output.1.to_owned())
    }

    /// Unpacks a release archive on the machine.
    pub async fn stage(&self, archive: &Path) -> Result<(), Error> {
        let file = std::fs::File::open(archive).map_err(Error::file(archive))?;
        self.finish(self.start(self.as_root(&format!("sh -c {}", quote(STAGE))).stdin(file))?).await.map(drop)
    }

    /// Takes the machine's lock, until the result is dropped or this process ends.
    pub async fn lock(&self) -> Result<Child, Error> {
        let mut child = self.start(&mut self.as_root(&format!("sh -c {}", quote(LOCK))))?;
        if let Some(output) = child.stdout.as_mut() {
            let mut lines = BufReader::new(output.take(OUTPUT_BYTES_MAX)).lines();
            while let Ok(Some(line)) = lines.next_line().await {
                match line.as_str() {
                    "locked" => return Ok(child),
                    "busy" => return Err(Error::Locked(self.address.clone())),
                    _ => {}
                }
            }
        }
        self.finish(child).await.and(Err(self.error("cannot take its lock")))
    }

    /// Connects a stream to `HOST:PORT` as the machine sees it.
    pub async fn forward(&self, mut stream: TcpStream, to: &str) -> Result<(), Error> {
        let mut child = self.start(self.ssh(&["-W", to]).stderr(Stdio::null()))?;
        if let (Some(mut output), Some(mut input)) = (child.stdout.take(), child.stdin.take()) {
            let (mut from_client, mut to_client) = stream.split();
            tokio::select! {
                _ = tokio::io::copy(&mut from_client, &mut input) => {}
                _ = tokio::io::copy(&mut output, &mut to_client) => {}
            }
        }
        Ok(())
    }

    async fn finish(&self, mut child: Child) -> Result<String, Error> {
        async fn read(from: Option<impl tokio::io::AsyncRead + Unpin>) -> Option<String> {
            let mut bytes = Vec::new();
            from?.take(OUTPUT_BYTES_MAX).read_to_end(&mut bytes).await.ok()?;
            Some(String::from_utf8_lossy(&bytes).into_owned())
        }
        let (output, errors) = tokio::join!(read(child.stdout.take()), read(child.stderr.take()));
        match child.wait().await.map_err(|error| self.error(error))? {
            status if status.success() => Ok(output.unwrap_or_default()),
            status => Err(self.error(explain(&errors.unwrap_or_default()).unwrap_or_else(|| format!("ssh: {status}")))),
        }
    }
}

/// The cause in the messages of ssh, sudo or `remote.sh`.
fn explain(errors: &str) -> Option<String> {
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
            let script = format!("printf %s {}", quote(text));
            let output = std::process::Command::new("sh").args(["-c", &script]).output().unwrap();
            assert_eq!(String::from_utf8_lossy(&output.stdout), text);
        }
    }
}
