//! The one file that a recovery needs. It is a key file of age, so that `age --identity` reads it too.
//! Comments of the form `#: KEY: VALUE` add the bucket, and the contents of the files that no backup has.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write as _;
use std::os::fd::IntoRawFd as _;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use anyhow::{Context as _, ensure};
use component_base::durable;
use offsite::{DiskAddress, RecoveryKey};
use rustix::fs::{MemfdFlags, memfd_create};

use crate::recovery_text::{self, HEADER, MARK, MendedText};

pub const AUTHORITY: &str = "etcd-s3-endpoint-ca";
pub const ENDPOINT: &str = "etcd-s3-endpoint";
pub const SECRETS_KEYS: &str = "secrets-encryption-key-file";
const IN_MEMORY: &str = "/proc/self/fd/";

/// Texts by the keys of config.yaml. [`AUTHORITY`] and [`SECRETS_KEYS`] have the contents of their files.
pub type RecoverySettings = BTreeMap<String, String>;

/// A pipe, as from a password manager, can be read only once.
static PIPED: OnceLock<(PathBuf, String)> = OnceLock::new();

/// It lacks `Debug`, because it is secret.
pub struct RecoveryFile {
    pub key: RecoveryKey,
    /// Empty in a file from `coracle snapshot keygen`.
    pub settings: RecoverySettings,
    /// It has text that is no comment. Without settings, it may be a file of another program.
    pub has_plain_text: bool,
    /// The keys, and the user's comments.
    other_lines: Vec<String>,
}

impl RecoveryFile {
    pub fn read(path: &Path) -> anyhow::Result<Self> {
        if let Some((_, text)) = PIPED.get().filter(|(piped, _)| piped == path) {
            return Self::parse(text);
        }

        let text = recovery_text::read(File::open(path)?)?;
        if !path.is_file() {
            PIPED.get_or_init(|| (path.to_owned(), text.clone()));
        }
        Self::parse(&text)
    }

    pub fn parse(text: &str) -> anyhow::Result<Self> {
        let MendedText { lines, had_plain_text } = recovery_text::mend(text)?;
        let key = RecoveryKey::parse(&lines.join("\n"))?;
        let mut file = Self { key, settings: BTreeMap::new(), has_plain_text: had_plain_text, other_lines: Vec::new() };
        for line in &lines {
            match setting_in(line) {
                // A file has one such line for each of its own.
                Some((key, value)) if is_file(key) => {
                    file.settings.entry(key.to_owned()).or_default().push_str(&format!("{value}\n"));
                }
                Some((key, value)) => {
                    ensure!(file.settings.insert(key.to_owned(), value.to_owned()).is_none(), "it has {key} twice");
                }
                None if recovery_text::is_of_header(line) => {}
                None => file.other_lines.push(line.to_owned()),
            }
        }
        Ok(file)
    }

    /// Loses nothing that older backups need: earlier keys for Secrets stay in use, and an earlier bucket as a comment.
    pub fn update(&mut self, mut settings: RecoverySettings) {
        for earlier in self.settings.remove(SECRETS_KEYS).unwrap_or_default().lines() {
            let keys = settings.entry(SECRETS_KEYS.to_owned()).or_default();
            if !keys.lines().any(|key| key.trim() == earlier) {
                *keys = Vec::from_iter(keys.lines().chain([earlier])).join("\n");
            }
        }
        if bucket_url(&self.settings) != bucket_url(&settings) {
            self.other_lines.extend(lines_of("# earlier", &self.settings));
        }
        self.settings = settings;
    }

    pub fn text(&self) -> String {
        format!("{HEADER}{}\n", [lines_of(MARK, &self.settings), self.other_lines.clone()].concat().join("\n"))
    }
}

fn setting_in(line: &str) -> Option<(&str, &str)> {
    let (key, value) = line.strip_prefix(MARK)?.trim_start().split_once(':')?;
    (key.starts_with("etcd-s3") || key == SECRETS_KEYS).then_some((key, value.trim()))
}

fn is_file(key: &str) -> bool {
    key == AUTHORITY || key == SECRETS_KEYS
}

fn lines_of(mark: &str, settings: &RecoverySettings) -> Vec<String> {
    settings.iter().flat_map(|(key, text)| text.lines().map(move |line| format!("{mark} {key}: {line}"))).collect()
}

/// `HOST[:PORT]`
pub fn endpoint(settings: &RecoverySettings) -> &str {
    let endpoint = settings.get(ENDPOINT).map_or(offsite::AMAZON, String::as_str);
    endpoint.split_once("://").map_or(endpoint, |(_, host)| host).trim_end_matches('/')
}

/// The directory that the settings name in place of a bucket.
pub fn disk(settings: &RecoverySettings) -> Option<DiskAddress> {
    DiskAddress::parse(settings.get(ENDPOINT)?)
}

/// `HOST/BUCKET/FOLDER` or a directory, or `None` if the settings name neither.
pub fn bucket_url(settings: &RecoverySettings) -> Option<String> {
    if let Some(disk) = disk(settings) {
        return Some(disk.directory.display().to_string());
    }

    let folder = settings.get("etcd-s3-folder").map_or("", |folder| folder.trim_matches('/'));
    let url = format!("{}/{}/{folder}", endpoint(settings), settings.get("etcd-s3-bucket")?);
    Some(url.trim_end_matches('/').to_owned())
}

/// The value for a flag. The contents of a file get a path that ends with this process, so that no disk sees them.
pub fn flag_value(key: &str, text: &str) -> anyhow::Result<String> {
    if !is_file(key) {
        return Ok(text.to_owned());
    }

    let mut file = File::from(memfd_create(key, MemfdFlags::CLOEXEC)?);
    file.write_all(text.as_bytes())?;
    Ok(format!("{IN_MEMORY}{}", file.into_raw_fd()))
}

/// Writes the files of [`flag_value`] to `directory` for a server, and replaces their paths. It overwrites no other key.
pub fn keep_files(settings: &mut BTreeMap<String, String>, directory: &Path) -> anyhow::Result<()> {
    for (key, path) in settings.iter_mut().filter(|(key, path)| is_file(key) && path.starts_with(IN_MEMORY)) {
        let contents = std::fs::read(&path)?;
        let is_free = |file: &PathBuf| !file.exists() || std::fs::read(file).is_ok_and(|other| other == contents);
        let mut names = (1..100).map(|number| directory.join(format!("recovered-{key}-{number}")));
        let file = names.find(is_free).with_context(|| format!("{} has too many files", directory.display()))?;

        std::fs::create_dir_all(directory).with_context(|| directory.display().to_string())?;
        durable::write_private(&file, &contents)?;
        *path = std::path::absolute(file)?.display().to_string();
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt as _;

    use super::*;

    fn settings(bucket: &str, keys: &str) -> RecoverySettings {
        let all = [("etcd-s3-bucket", bucket), ("etcd-s3-secret-key", "007: #\"ü"), (SECRETS_KEYS, keys)];
        all.map(|(key, text)| (key.to_owned(), text.to_owned())).into()
    }

    #[test]
    fn an_update_keeps_all_keys_and_comments() {
        let (secret, _) = RecoveryKey::generate();
        let mut file = RecoveryFile::parse(&format!("#: mine: too\n{secret}")).unwrap();
        file.update(settings("old", "a\n"));
        file.update(settings("new", "b"));
        let text = file.text();
        assert!(text.contains(&secret) && text.contains("#: mine: too"));
        assert!(text.contains("# earlier etcd-s3-bucket: old"));

        let mut read = RecoveryFile::parse(&text.replace('\n', "\r\n")).unwrap();
        assert_eq!(read.settings, settings("new", "b\na\n"));
        read.update(settings("new", "b\n"));
        assert_eq!(read.text(), text);
    }

    #[test]
    fn a_server_gets_private_copies_beside_earlier_ones() {
        let directory = tempfile::tempdir().unwrap();
        let paths = ["a", "b", "a"].map(|keys| {
            let mut settings = settings("b", &flag_value(SECRETS_KEYS, keys).unwrap());
            keep_files(&mut settings, directory.path()).unwrap();
            settings[SECRETS_KEYS].clone()
        });
        assert_eq!(paths.each_ref().map(|path| std::fs::read_to_string(path).unwrap()), ["a", "b", "a"]);
        assert_eq!(paths[0], paths[2]);
        assert_eq!(std::fs::metadata(&paths[1]).unwrap().mode() & 0o777, 0o600);
    }
}
