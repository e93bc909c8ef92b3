//! The files in k3s' own directories that its settings name, such as an audit policy or a registry's CA.
//!
//! A new machine lacks them, and `k3s-uninstall.sh` deletes them on the old one. So they come along, under new paths.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use super::service::below;

const OLD_DIRECTORIES: [&str; 2] = ["/etc/rancher/k3s/", "/var/lib/rancher/k3s/"];
/// Their place in Coracle's directory of settings.
const NEW_DIRECTORY: &str = "from-k3s";
const BYTES_MAX: u64 = 1 << 20;

/// Adds the named files to `files`, and rewrites their paths there. Returns a remark for each path that stays as it is.
pub(super) fn bring_along(files: &mut Vec<(PathBuf, Vec<u8>)>, root: &Path, config_dir: &Path) -> Vec<String> {
    let mut remarks = Vec::new();
    // A copied file may name further ones.
    let mut position = 0;
    while position < files.len() {
        let Ok(text) = String::from_utf8(files[position].1.clone()) else {
            position += 1;
            continue;
        };

        let mut rewritten = text.clone();
        // The longer of two paths with the same beginning comes first.
        for (old, name) in old_paths(&text).into_iter().rev() {
            let Some(bytes) = read_input(&below(root, old.as_ref())) else {
                remarks.push(format!("{old}: the settings still name this path, which is k3s'; give another one"));
                continue;
            };
            let name = Path::new(NEW_DIRECTORY).join(name);
            rewritten = rewritten.replace(old, &config_dir.join(&name).to_string_lossy());
            if files.iter().all(|(known, _)| *known != name) {
                files.push((name, bytes));
            }
        }
        files[position].1 = rewritten.into_bytes();
        position += 1;
    }
    remarks
}

/// The paths outside of comments, each also without k3s' directory.
fn old_paths(text: &str) -> BTreeSet<(&str, &str)> {
    let is_separator = |sign: char| sign.is_whitespace() || "\"'=,:[]{}".contains(sign);
    let words =
        text.lines().filter(|line| !line.trim_start().starts_with('#')).flat_map(|line| line.split(is_separator));
    let with_name =
        |word| Some((word, OLD_DIRECTORIES.iter().find_map(|directory| str::strip_prefix(word, directory))?));
    words.filter_map(with_name).filter(|(_, name)| !name.split('/').any(|part| part == "..")).collect()
}

/// `None` for a directory, a missing file, and those that k3s writes itself: its kubeconfig and logs.
fn read_input(file: &Path) -> Option<Vec<u8>> {
    let is_output = file.ends_with("k3s.yaml") || file.extension().is_some_and(|ending| ending == "log");
    let is_small = fs::metadata(file).is_ok_and(|found| found.is_file() && found.len() <= BYTES_MAX);
    fs::read(file).ok().filter(|_| is_small && !is_output)
}
