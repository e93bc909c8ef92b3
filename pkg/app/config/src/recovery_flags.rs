//! Gives a command the settings of the recovery file that it names.

use std::ffi::OsString;
use std::fs::File;
use std::path::Path;

use anyhow::{Context as _, bail};
use clap::Command;
use offsite::DiskAddress;

use crate::config_sources::Settings;
use crate::config_values::ConfigValue;
use crate::recovery_file::{self, RecoveryFile, RecoverySettings, SECRETS_KEYS, bucket_url};
use crate::recovery_text;

const FLAG: &str = "--recovery-key";
const ENDPOINT_FLAG: &str = "--etcd-s3-endpoint";

pub(crate) fn takes_file(command: &Command) -> bool {
    ["recovery_key", "etcd_s3"].iter().all(|id| command.get_arguments().any(|flag| flag.get_id() == id))
}

/// Whether an argument of `recover` is a path or the name of a snapshot, and no `KIND/NAME`.
pub(crate) fn names_a_store(command: &Command, word: &OsString) -> bool {
    let text = word.to_string_lossy();
    command.get_name() == "recover" && !text.starts_with('-') && (!text.contains('/') || Path::new(word).exists())
}

/// Lets `coracle recover DIR` read the backups in that directory instead of the machine's own. An encrypted one becomes the
/// bucket, and one with plain snapshots the `--snapshot-dir`.
pub(crate) fn mark_if_directory(command: &Command, word: &mut OsString, settings: &mut Settings) {
    if !["recover", "test", "drill", "ls"].contains(&command.get_name()) || !backup::disk::has_backups(Path::new(word))
    {
        return;
    }

    let encrypted = Path::new(word).canonicalize().ok().filter(|directory| backup::disk::is_encrypted(directory));
    let own = recovery_file::disk(&texts_of(settings)).map(|disk| disk.directory);
    if command.get_name() == "ls" && encrypted.is_some() && encrypted == own {
        // A server lists its own backups without the recovery file.
        *word = "--etcd-s3".into();
        return;
    }

    settings.retain(|key, _| !key.starts_with("etcd-s3"));
    *word = match encrypted {
        Some(directory) => {
            settings.insert("etcd-s3".to_owned(), (ConfigValue::Texts(vec![true.to_string()]), directory.clone()));
            format!("{ENDPOINT_FLAG}={}", DiskAddress { server: None, directory }).into()
        }
        None => ["--snapshot-dir=".into(), word.clone()].into_iter().collect(),
    };
}

/// A pattern of the shell finds a snapshot on a disk together with its description. Only the snapshot counts.
pub(crate) fn drop_descriptions(arguments: &mut Vec<OsString>) {
    let all = arguments.clone();
    let is_description =
        |file: &Path| file.extension() == Some("json".as_ref()) && all.contains(&file.with_extension("age").into());
    arguments.retain(|word| !is_description(Path::new(word)));
}

/// Lets `coracle recover FILE` mean `coracle recover --recovery-key FILE`, if that is a recovery file, even a damaged one.
pub(crate) fn mark_if_file(word: &mut OsString) {
    let file = Path::new(word).is_file().then(|| File::open(&word).ok()).flatten();
    if file.and_then(|file| recovery_text::read(file).ok()).is_some_and(|text| recovery_text::is_recovery_file(&text)) {
        *word = [format!("{FLAG}=").into(), word.clone()].into_iter().collect();
    }
}

fn value_of<'a>(arguments: &'a [OsString], flag: &str) -> Option<&'a str> {
    arguments.iter().enumerate().find_map(|(at, word)| match word.to_str()?.strip_prefix(flag)? {
        "" => arguments.get(at + 1)?.to_str(),
        rest => rest.strip_prefix('='),
    })
}

/// A machine's own `settings` win, because they may be newer. Only `coracle backup test` prefers the file, which must work
/// alone. A command line that names another server gets no keys for it. Returns a warning if the buckets differ.
pub(crate) fn add(
    command: &Command,
    arguments: &[OsString],
    settings: &mut Settings,
) -> anyhow::Result<Option<String>> {
    let given = value_of(arguments, ENDPOINT_FLAG).or(value_of(arguments, "--s3-endpoint"));
    let Some(path) = value_of(arguments, FLAG) else {
        let Some(DiskAddress { directory, .. }) = given.and_then(DiskAddress::parse) else { return Ok(None) };
        bail!("the backups in {} are encrypted: give their recovery file with {FLAG} FILE", directory.display());
    };
    let is_test = command.get_name() == "test";
    let mut added = match RecoveryFile::read(Path::new(path)) {
        Ok(file) => file.settings,
        Err(error) if is_test || command.get_name() == "ls" => return Err(error.context(format!("{FLAG} {path}"))),
        // The other commands report that if they need the key.
        Err(_) => return Ok(None),
    };
    let Some(of_file) = bucket_url(&added) else { return Ok(None) };

    let own = texts_of(settings);
    let of_machine = bucket_url(&own);
    if given.is_some_and(|given| given != recovery_file::endpoint(&added)) || of_machine.is_some() && !is_test {
        added.retain(|key, _| key == SECRETS_KEYS);
    } else {
        settings.retain(|key, _| !key.starts_with("etcd-s3") || key == "etcd-s3-timeout");
        if value_of(arguments, "--etcd-s3-access-key").is_none() {
            // The shell's AWS_SESSION_TOKEN belongs to other keys.
            added.entry("etcd-s3-session-token".to_owned()).or_default();
        }
    }

    if is_test {
        settings.remove(SECRETS_KEYS);
    } else if own.get(SECRETS_KEYS).is_some_and(|file| Path::new(file).exists()) {
        added.remove(SECRETS_KEYS);
    }
    for (key, text) in added {
        let value = recovery_file::flag_value(&key, &text).with_context(|| format!("{FLAG} {path}"))?;
        settings.insert(key, (ConfigValue::Texts(vec![value]), path.into()));
    }

    Ok(of_machine.filter(|own| *own != of_file).map(|own| {
        let used = if is_test { &of_file } else { &own };
        format!(
            "{path} names {of_file}, but this machine backs up to {own}; using {used}. \
             `coracle backup setup {FLAG} {path}` updates the file"
        )
    }))
}

fn texts_of(settings: &Settings) -> RecoverySettings {
    let text = |(key, (value, _)): (&String, &(ConfigValue, _))| match value {
        ConfigValue::Texts(texts) => Some((key.clone(), texts.first()?.clone())),
        ConfigValue::Map => None,
    };
    settings.iter().filter_map(text).collect()
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;
    use offsite::RecoveryKey;

    /// The flags and the warnings. `FILE` stands for a recovery file in UTF-16.
    fn expanded(line: &str, config: &str) -> String {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path().display();
        let settings = "\u{feff}#: etcd-s3: true\n#: etcd-s3-bucket: filed\n#: etcd-s3-secret-key: hush\n";
        let text = settings.to_owned() + &RecoveryKey::generate().0;
        std::fs::write(format!("{root}/key"), Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes))).unwrap();
        std::fs::write(format!("{root}/config"), config).unwrap();

        let line = format!("coracle {line} -c {root}/config -d {root}").replace("FILE", &format!("{root}/key"));
        let expanded = crate::config_file::expand(line.split(' ').map(Into::into).collect()).unwrap();
        crate::Cli::try_parse_from(&expanded.arguments).unwrap();
        format!("{expanded:?}")
    }

    #[test]
    fn the_file_alone_names_the_bucket() {
        for line in
            ["recover FILE --to latest", "backup test FILE", "backup ls FILE", "snapshot drill --recovery-key FILE"]
        {
            assert!(expanded(line, "").contains("--etcd-s3-bucket=filed"), "{line}");
        }
    }

    #[test]
    fn only_a_test_prefers_the_file_to_the_machines_bucket() {
        for (line, bucket) in [("recover FILE", "bucket=own"), ("backup test FILE", "bucket=filed")] {
            let flags = expanded(line, "etcd-s3: true\netcd-s3-bucket: own");
            assert!(flags.contains(bucket) && flags.contains("updates the file"), "{flags}");
        }
    }

    #[test]
    fn a_directory_of_backups_counts_instead_of_the_machines_bucket() {
        let disk = tempfile::tempdir().unwrap();
        backup::disk::SnapshotDisk::new(disk.path(), disk.path()).mark().unwrap();
        for command in ["recover", "backup test", "backup ls"] {
            let flags =
                expanded(&format!("{command} {}", disk.path().display()), "etcd-s3: true\nsnapshot-dir: /other");
            assert!(flags.contains(&format!("--snapshot-dir={}", disk.path().display())), "{flags}");
            assert!(!flags.contains("etcd-s3") && !flags.contains("/other"), "{flags}");
        }
    }

    #[test]
    fn another_server_gets_no_keys() {
        assert!(!expanded("recover FILE --etcd-s3-endpoint other.test", "").contains("hush"));
    }
}
