//! The files that `cluster.yaml` carries to its machines.

use std::collections::BTreeMap;
use std::io::{self, Read as _};
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map, Value};

/// They travel inside a shell script.
const BYTES_MAX: u64 = 1 << 20;
/// `remote.sh` removes this directory after a check.
const TRIAL: &str = "/run/coracle-cluster-files";
const REGISTRIES: &str = "/etc/coracle/registries.yaml";

/// Contents by the path on the machine.
pub(crate) type CarriedFiles = BTreeMap<String, Vec<u8>>;

pub(crate) fn read(source: &Path) -> io::Result<Vec<u8>> {
    let mut contents = Vec::new();
    if std::fs::File::open(source)?.take(BYTES_MAX + 1).read_to_end(&mut contents)? as u64 > BYTES_MAX {
        return Err(io::Error::other("it is larger than 1 MiB"));
    }
    Ok(contents)
}

/// Says what is wrong with a path on a machine.
pub(crate) fn objection(target: &str) -> Option<&'static str> {
    let is_plain = |part: &str| {
        !["", ".", ".."].contains(&part)
            && part.chars().all(|sign| sign.is_ascii_alphanumeric() || "-._:@+".contains(sign))
    };
    if !target.strip_prefix('/').is_some_and(|rest| rest.split('/').all(is_plain)) {
        return Some("expected the absolute path of a file, with only letters, digits and -._:@+");
    }
    target.starts_with("/etc/coracle/config.yaml").then_some("put its keys under settings")
}

pub(crate) fn digest(contents: &[u8]) -> String {
    hex::encode(ring::digest::digest(&ring::digest::SHA256, contents))
}

/// Whether a setting names the path, also inside a value such as `audit-policy-file=PATH`.
pub(crate) fn is_named(settings: &Map<String, Value>, target: &str) -> bool {
    settings.values().any(|value| value.to_string().contains(target))
}

/// The argument of `put_files` in `remote.sh`.
pub(crate) fn lines<'a>(files: impl Iterator<Item = (&'a String, &'a Vec<u8>)>) -> String {
    files.map(|(target, contents)| format!("{target} {}\n", STANDARD.encode(contents))).collect()
}

/// The settings and the [`lines`] for a check that replaces no file of the machine. All paths lead to copies.
pub(crate) fn for_trial(settings: &Map<String, Value>, files: &CarriedFiles) -> (Map<String, Value>, String) {
    let is_separator = |sign: char| sign.is_whitespace() || "\"'=,{}[]".contains(sign);
    let redirected = |text: &str| -> String {
        let prefix = |word: &str| if files.contains_key(word.trim_end_matches(is_separator)) { TRIAL } else { "" };
        text.split_inclusive(is_separator).flat_map(|word| [prefix(word), word]).collect()
    };

    let mut settings = settings.clone();
    if files.contains_key(REGISTRIES) {
        settings.entry("private-registry").or_insert(REGISTRIES.into());
    }
    for value in settings.values_mut() {
        if let Ok(new) = apimachinery::tree::parse_text(&redirected(&value.to_string())) {
            *value = new;
        }
    }

    let mut copies = CarriedFiles::new();
    for (target, contents) in files {
        let contents = str::from_utf8(contents).map_or_else(|_| contents.clone(), |text| redirected(text).into_bytes());
        copies.insert(format!("{TRIAL}{target}"), contents);
    }
    (settings, lines(copies.iter()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_trial_reads_only_the_copies() {
        let files =
            [(REGISTRIES.to_owned(), b"ca_file: /ca\nkey_file: /ca.key".to_vec()), ("/ca".to_owned(), Vec::new())];
        let (settings, lines) = for_trial(&Map::new(), &files.into());
        assert_eq!(settings["private-registry"], format!("{TRIAL}{REGISTRIES}"));

        let contents = STANDARD.encode(format!("ca_file: {TRIAL}/ca\nkey_file: /ca.key"));
        assert_eq!(lines, format!("{TRIAL}/ca \n{TRIAL}{REGISTRIES} {contents}\n"));
    }

    #[test]
    fn a_target_is_a_plain_absolute_path() {
        assert_eq!(objection(REGISTRIES), None);
        for target in ["a", "/", "/a/", "/a/../b", "/a b", "/a\n/b", "/*", "/etc/coracle/config.yaml.d/a.yaml"] {
            assert!(objection(target).is_some(), "{target}");
        }
    }
}
