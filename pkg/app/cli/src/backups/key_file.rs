//! The recovery file during `coracle backup setup`. Its key is on disk before a server encrypts for it, and it names a bucket
//! only once the servers use that.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};
use component_base::durable;
use config::bucket_choice::recipients;
use config::recovery_file::{RecoveryFile, RecoverySettings, bucket_url};
use offsite::RecoveryKey;

const OTHER_NAME: &str = "give another file with --recovery-key";

pub struct KeyFile {
    pub path: PathBuf,
    pub contents: RecoveryFile,
    is_new: bool,
}

impl KeyFile {
    /// Writes nothing yet.
    pub fn open(path: &Path) -> anyhow::Result<Self> {
        let path = path.canonicalize().or_else(|_| std::path::absolute(path)).context("--recovery-key")?;
        let is_new = component_base::files::optional(&path, path.symlink_metadata())?.is_none();
        let contents = if is_new {
            RecoveryFile::parse(&RecoveryKey::generate().0)?
        } else {
            ensure!(path.is_file(), "{} is no regular file; {OTHER_NAME}", path.display());
            ensure!(
                is_of_caller(path.metadata()?.uid()),
                "{} belongs to another user; {OTHER_NAME}, or chown it",
                path.display()
            );
            let file = RecoveryFile::read(&path).with_context(|| format!("{} exists; {OTHER_NAME}", path.display()))?;
            let is_foreign = file.has_plain_text && file.settings.is_empty();
            ensure!(
                !is_foreign,
                "{} has other text besides a key, and would be rewritten; {OTHER_NAME}",
                path.display()
            );
            file
        };
        Ok(Self { path, contents, is_new })
    }

    /// The public key for the servers. A file may also have retired keys, so one that is in use comes first.
    pub fn recipient(&self, present: &RecoverySettings) -> String {
        let in_use = recipients(present);
        let own = self.contents.key.recipients().into_iter().map(|key| key.to_string());
        own.min_by_key(|key| !in_use.contains(key)).unwrap_or_default()
    }

    pub fn is_in_use(&self, present: &RecoverySettings) -> bool {
        recipients(present).contains(&self.recipient(present))
    }

    /// Refuses the file of another cluster, which would no longer recover that one.
    pub fn check_owner(&self, present: &RecoverySettings, bucket: &RecoverySettings) -> anyhow::Result<()> {
        let Some(named) = bucket_url(&self.contents.settings) else { return Ok(()) };
        let is_of_cluster = [present, bucket].into_iter().filter_map(bucket_url).any(|url| url == named);
        if !is_of_cluster && !self.is_in_use(present) {
            bail!("{} is the recovery file of the cluster in {named}; {OTHER_NAME}", self.path.display());
        }
        Ok(())
    }

    /// For a file that exists, this proves that it can be updated.
    pub fn save_key(&self) -> anyhow::Result<()> {
        if self.is_new {
            crate::create_private(&self.path, self.contents.text())?;
        }
        self.write()
    }

    pub fn save_settings(&mut self, settings: RecoverySettings) -> anyhow::Result<()> {
        self.contents.update(settings);
        self.write()?;
        self.contents = RecoveryFile::read(&self.path)?;
        Ok(())
    }

    fn write(&self) -> anyhow::Result<()> {
        Ok(durable::write_private(&self.path, self.contents.text().as_bytes())?)
    }
}

/// Whoever has left a key in a shared directory could otherwise open the backups.
fn is_of_caller(owner: u32) -> bool {
    owner == rustix::process::geteuid().as_raw()
        || std::env::var("SUDO_UID").is_ok_and(|user| user == owner.to_string())
}
