//! Finds the commit for `--version`. A build outside a git checkout takes it from `CORACLE_GIT_COMMIT`.

use std::process::Command;

fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok().filter(|output| output.status.success())?;
    Some(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

fn main() {
    println!("cargo::rerun-if-env-changed=CORACLE_GIT_COMMIT");
    let commit = std::env::var("CORACLE_GIT_COMMIT").ok().or_else(|| {
        // A commit or a checkout adds a line to the log of HEAD. A missing file would count as changed in every build.
        let files = ["HEAD", "logs/HEAD"].into_iter().filter_map(|file| git(&["rev-parse", "--git-path", file]));
        files
            .filter(|file| std::fs::exists(file).unwrap_or(false))
            .for_each(|file| println!("cargo::rerun-if-changed={file}"));
        git(&["rev-parse", "HEAD"])
    });
    let short = commit.as_deref().map_or("unknown commit", |commit| commit.get(..7).unwrap_or(commit));
    println!("cargo::rustc-env=CORACLE_VERSION={} ({short})", env!("CARGO_PKG_VERSION"));
}
