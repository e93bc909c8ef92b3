//! Runs kubectl.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};

use anyhow::{Context as _, bail, ensure};
use testkit::HANG_LIMIT;

/// kubectl with the credentials of one user.
#[derive(Clone, Debug)]
pub struct Kubectl {
    kubeconfig: PathBuf,
}

impl Kubectl {
    pub fn new(kubeconfig: &Path) -> Self {
        Self { kubeconfig: kubeconfig.to_owned() }
    }

    /// A line that waits for the cluster gets [`HANG_LIMIT`], unless it has a `--timeout` of its own.
    pub fn command(&self, line: &str) -> Command {
        let words = words(line);
        let mut command = Command::new("kubectl");
        // Each run has a separate discovery cache, so that nothing is left from another server.
        let cache = self.kubeconfig.with_extension("cache");
        command.env("KUBECONFIG", &self.kubeconfig).env("KUBECACHEDIR", cache).args(&words).stdin(Stdio::null());
        if waits(&words) && !line.contains("--timeout") {
            command.arg(format!("--timeout={}s", HANG_LIMIT.as_secs()));
        }
        // Without garbage collection and with one thread, a short run needs a third less CPU time.
        command.env("GOGC", "off").env("GOMEMLIMIT", "256MiB").env("GOMAXPROCS", "1");
        command
    }

    /// Runs `kubectl <line>` and returns its standard output. An error contains its standard error.
    pub fn run(&self, line: &str) -> anyhow::Result<String> {
        let output = self.command(line).output().context("kubectl")?;
        checked(line, &output)?;
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Runs a command that must fail and returns its standard error.
    pub fn refused(&self, line: &str) -> anyhow::Result<String> {
        let output = self.command(line).output().context("kubectl")?;
        ensure!(!output.status.success(), "kubectl {line} succeeded: {}", String::from_utf8_lossy(&output.stdout));
        Ok(String::from_utf8_lossy(&output.stderr).into_owned())
    }

    /// Runs a command with `input` on standard input.
    pub fn feed(&self, line: &str, input: &str) -> anyhow::Result<String> {
        let mut child = self
            .command(line)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .context("kubectl")?;
        // Dropped at the end of the statement, which closes the pipe.
        child.stdin.take().context("no standard input")?.write_all(input.as_bytes())?;
        let output = child.wait_with_output()?;
        checked(line, &output)?;
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    pub fn apply(&self, manifest: &str) -> anyhow::Result<String> {
        self.feed("apply -f -", manifest)
    }

    /// Starts a command in the background with piped output.
    pub fn start(&self, line: &str) -> anyhow::Result<Child> {
        self.command(line).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().context("kubectl")
    }
}

/// Whether these arguments make kubectl wait for the cluster. Before the verb, only `-n` may have a separate value.
fn waits(words: &[String]) -> bool {
    match words {
        [option, _, rest @ ..] if option == "-n" => waits(rest),
        [option, rest @ ..] if option.starts_with('-') => waits(rest),
        [verb, what, ..] => verb == "wait" || verb == "delete" || (verb == "rollout" && what == "status"),
        _ => false,
    }
}

fn checked(line: &str, output: &Output) -> anyhow::Result<()> {
    if !output.status.success() {
        let error = String::from_utf8_lossy(&output.stderr);
        bail!("kubectl {line}: {} {}", error.trim(), String::from_utf8_lossy(&output.stdout).trim());
    }
    Ok(())
}

/// Splits a line at spaces; single quotes keep words together.
pub fn words(line: &str) -> Vec<String> {
    let mut words = Vec::new();
    let mut word = String::new();
    let mut quoted = false;
    for character in line.chars() {
        match character {
            '\'' => quoted = !quoted,
            ' ' if !quoted => {
                if !word.is_empty() {
                    words.push(std::mem::take(&mut word));
                }
            }
            other => word.push(other),
        }
    }
    if !word.is_empty() {
        words.push(word);
    }
    words
}
