//! Finds and runs other programs. The search takes those of the full archive first, then PATH, then the directories that PATH lacks in a
//! service or after `su`.

use std::ffi::{OsStr, OsString};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

const USUAL_DIRECTORIES: [&str; 8] = [
    "/usr/local/sbin",
    "/usr/local/bin",
    "/usr/sbin",
    "/usr/bin",
    "/sbin",
    "/bin",
    // NixOS
    "/run/current-system/sw/bin",
    // NVIDIA's operator
    "/usr/local/nvidia/toolkit",
];

/// Where the programs and libraries of the full archive are, if `coracle` is in this directory.
pub fn bundle_beside(bin_dir: &Path) -> PathBuf {
    bin_dir.parent().unwrap_or(bin_dir).join("lib/coracle")
}

/// Only if root or this user alone can have put them there: beside an archive that is unpacked in `/tmp`, anybody can.
fn bundled_programs(bin_dir: &Path) -> Option<PathBuf> {
    let directory = bundle_beside(bin_dir).join("bin");
    let is_private = |path: &Path| {
        let owners = [0, rustix::process::geteuid().as_raw()];
        path.metadata().is_ok_and(|it| owners.contains(&it.uid()) && it.mode() & 0o002 == 0)
    };
    directory.ancestors().take(4).all(is_private).then_some(directory)
}

fn directories() -> Vec<PathBuf> {
    let bundled = std::env::current_exe().ok().and_then(|own| bundled_programs(own.parent()?));
    let path = std::env::var_os("PATH").unwrap_or_default();
    let listed = std::env::split_paths(&path).filter(|directory| !directory.as_os_str().is_empty());
    bundled.into_iter().chain(listed).chain(USUAL_DIRECTORIES.map(PathBuf::from)).collect()
}

/// The value of PATH for a child that starts further programs.
pub fn search_path() -> OsString {
    std::env::join_paths(directories()).unwrap_or_default()
}

pub fn find(program: impl AsRef<OsStr>) -> Option<PathBuf> {
    find_in(directories(), program.as_ref())
}

fn find_in(directories: Vec<PathBuf>, program: &OsStr) -> Option<PathBuf> {
    let runs = |file: &PathBuf| file.metadata().is_ok_and(|it| it.is_file() && it.permissions().mode() & 0o111 != 0);
    directories.into_iter().map(|directory| directory.join(program)).find(runs)
}

pub fn is_installed(program: &str) -> bool {
    find(program).is_some()
}

/// It leaves PATH alone, because a changed one would make the standard library fork this large process.
pub fn command(program: impl AsRef<OsStr>) -> Command {
    Command::new(find(&program).unwrap_or_else(|| program.as_ref().into()))
}

/// The output of a program; `None` if it is missing or fails.
pub fn answer(program: &str, arguments: &[&str]) -> Option<String> {
    output(program, arguments).ok()
}

/// The output of a program. An error names the command and says how it has ended.
pub fn output(program: &str, arguments: &[&str]) -> io::Result<String> {
    let line = format!("`{program} {}`", arguments.join(" "));
    let ran = command(program).args(arguments).stdin(Stdio::null()).output();
    let output = ran.map_err(|error| io::Error::new(error.kind(), format!("cannot run {line}: {error}")))?;
    if !output.status.success() {
        let message = String::from_utf8_lossy(&output.stderr);
        let reason = message.lines().next().unwrap_or("it printed no reason");
        return Err(io::Error::other(format!("{line} has ended with {}: {reason}", output.status)));
    }
    Ok(String::from_utf8_lossy_owned(output.stdout))
}

/// Runs a program with this standard input. If it fails, the error has its message.
pub fn feed(program: &str, arguments: &[&str], input: &str) -> io::Result<()> {
    let mut command = command(program);
    let mut child =
        command.args(arguments).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped()).spawn()?;
    // If the program exits early, its own message says more than the broken pipe.
    let written = child.stdin.take().map_or(Ok(()), |mut stdin| stdin.write_all(input.as_bytes()));
    let output = child.wait_with_output()?;
    if output.status.success() {
        written
    } else {
        Err(io::Error::other(String::from_utf8_lossy(&output.stderr).trim()))
    }
}

/// Makes a text one word for the shell. No program can receive a zero byte, so that is written out.
pub fn shell_word(text: &str) -> String {
    shlex::try_quote(&text.replace('\0', r"\0")).map_or_default(String::from)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_that_a_signal_ends_has_no_output() {
        let error = output("sh", &["-c", "echo table; kill -KILL $$"]).unwrap_err();
        assert!(error.to_string().contains("has ended with signal: 9"), "{error}");
    }

    #[test]
    fn programs_in_a_directory_that_anybody_can_change_are_not_taken() {
        let root = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(root.path().join("lib/coracle/bin")).unwrap();
        assert!(bundled_programs(&root.path().join("bin")).is_some());

        std::fs::set_permissions(root.path(), std::fs::Permissions::from_mode(0o1777)).unwrap();
        assert_eq!(bundled_programs(&root.path().join("bin")), None);
    }

    #[test]
    fn a_directory_or_a_plain_file_of_that_name_hides_no_program() {
        let root = tempfile::tempdir().unwrap();
        let directories = ["a", "b", "c"].map(|name| root.path().join(name));
        std::fs::create_dir_all(directories[0].join("nft")).unwrap();
        for (directory, mode) in [(&directories[1], 0o644), (&directories[2], 0o755)] {
            std::fs::create_dir(directory).unwrap();
            std::fs::write(directory.join("nft"), "").unwrap();
            std::fs::set_permissions(directory.join("nft"), std::fs::Permissions::from_mode(mode)).unwrap();
        }

        assert_eq!(find_in(directories.to_vec(), "nft".as_ref()), Some(directories[2].join("nft")));
    }
}
