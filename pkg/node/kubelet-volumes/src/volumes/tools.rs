//! Runs the node's own tools through one interface, so that tests can replay recorded output.

use std::io;
use std::path::Path;

use async_trait::async_trait;

use super::{VolumeError, io_error};

/// The result of running a tool.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ToolOutput {
    /// `None` if it was killed by a signal.
    pub code: Option<i32>,
    /// Its complete output.
    pub said: String,
}

impl ToolOutput {
    pub fn is_ok(&self) -> bool {
        self.code == Some(0)
    }

    /// The exit status in upstream's words.
    pub fn status(&self) -> String {
        self.code.map_or_else(|| "signal: killed".to_owned(), |code| format!("exit status {code}"))
    }
}

#[async_trait]
pub trait HostTools: Send + Sync + 'static {
    /// The root directory that contains `/dev` and `/sys`.
    fn root(&self) -> &Path;

    /// Runs a tool and waits for its end. Dropping the future kills it.
    async fn run(&self, program: &str, arguments: &[&str]) -> Result<ToolOutput, VolumeError>;
}

/// The tools installed on this machine.
pub struct InstalledTools;

#[async_trait]
impl HostTools for InstalledTools {
    fn root(&self) -> &Path {
        Path::new("/")
    }

    async fn run(&self, program: &str, arguments: &[&str]) -> Result<ToolOutput, VolumeError> {
        let mut command = tokio::process::Command::new(program);
        command.args(arguments).env("LC_ALL", "C").stdin(std::process::Stdio::null()).kill_on_drop(true);
        match command.output().await {
            Ok(output) => {
                let said = [output.stdout, output.stderr].concat();
                Ok(ToolOutput { code: output.status.code(), said: String::from_utf8_lossy(&said).into_owned() })
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                Err(VolumeError::NoTool { program: program.to_owned(), package: package(program) })
            }
            Err(error) => Err(io_error(format!("running {program}"))(error)),
        }
    }
}

/// The Debian package that contains the tool.
fn package(program: &str) -> &'static str {
    match program {
        "iscsiadm" => "open-iscsi",
        "multipath" => "multipath-tools",
        "mkfs.xfs" | "xfs_growfs" => "xfsprogs",
        "mkfs.btrfs" | "btrfs" => "btrfs-progs",
        "mkfs.ext2" | "mkfs.ext3" | "mkfs.ext4" | "resize2fs" => "e2fsprogs",
        "openssl" => "openssl",
        "blkid" | "blockdev" | "fsck" | "mount" => "util-linux",
        _ => "the package that has it",
    }
}

#[cfg(test)]
pub mod recorded {
    use std::path::PathBuf;

    use parking_lot::Mutex;

    use super::*;

    /// Changes files like the real tool would.
    type Effect = Box<dyn Fn(&Path) + Send + Sync>;

    /// Tools with recorded responses. All other calls succeed without output.
    pub struct Recorded {
        root: tempfile::TempDir,
        answers: Vec<(&'static str, i32, &'static str)>,
        effects: Vec<(&'static str, Effect)>,
        calls: Mutex<Vec<String>>,
    }

    impl Recorded {
        /// Responses by the beginning of the command line: exit code and output.
        pub fn new(answers: &[(&'static str, i32, &'static str)]) -> Self {
            let root = tempfile::tempdir().expect("a directory");
            Self { root, answers: answers.to_vec(), effects: Vec::new(), calls: Mutex::default() }
        }

        #[must_use]
        pub fn with(mut self, call: &'static str, effect: impl Fn(&Path) + Send + Sync + 'static) -> Self {
            self.effects.push((call, Box::new(effect)));
            self
        }

        pub fn calls(&self) -> Vec<String> {
            std::mem::take(&mut *self.calls.lock())
        }

        /// Writes a file below the root, creating its directories.
        pub fn put(&self, path: &str, content: &str) {
            put(self.root.path(), path, content);
        }

        pub fn link(&self, path: &str, target: &str) {
            let path = self.root.path().join(path);
            std::fs::create_dir_all(path.parent().expect("a directory")).expect("a directory");
            std::os::unix::fs::symlink(target, path).expect("a link");
        }

        pub fn read(&self, path: &str) -> String {
            std::fs::read_to_string(self.root.path().join(path)).unwrap_or_default()
        }

        pub fn path(&self, path: &str) -> PathBuf {
            self.root.path().join(path)
        }
    }

    pub fn put(root: &Path, path: &str, content: &str) {
        let path = root.join(path);
        std::fs::create_dir_all(path.parent().expect("a directory")).expect("a directory");
        std::fs::write(path, content).expect("written");
    }

    #[async_trait]
    impl HostTools for Recorded {
        fn root(&self) -> &Path {
            self.root.path()
        }

        async fn run(&self, program: &str, arguments: &[&str]) -> Result<ToolOutput, VolumeError> {
            let call = format!("{program} {}", arguments.join(" "));
            self.calls.lock().push(call.clone());
            for (_, effect) in self.effects.iter().filter(|(start, _)| call.starts_with(start)) {
                effect(self.root.path());
            }
            let answer = self.answers.iter().find(|(start, ..)| call.starts_with(start));
            let (code, said) = answer.map_or((0, ""), |(_, code, said)| (*code, *said));
            // The exit code of a shell for a missing program.
            if code == 127 {
                return Err(VolumeError::NoTool { program: program.to_owned(), package: package(program) });
            }
            Ok(ToolOutput { code: Some(code), said: said.to_owned() })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_tool_answers_or_is_missed_by_its_package() {
        let answer = InstalledTools.run("sh", &["-c", "echo a; echo b >&2; exit 3"]).await.expect("it runs");
        assert_eq!(
            (answer.said.as_str(), answer.status().as_str(), answer.is_ok()),
            ("a\nb\n", "exit status 3", false)
        );
        assert!(InstalledTools.run("true", &[]).await.expect("it runs").is_ok());
        let missing = InstalledTools.run("no-such-tool", &[]).await.expect_err("there is none").to_string();
        assert_eq!(missing, "no-such-tool is not installed on this node: install the package that has it");
        assert_eq!(package("iscsiadm"), "open-iscsi");
    }
}
