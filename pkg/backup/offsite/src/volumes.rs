//! The folder with the backups of volumes. Their files are encrypted already, and mean nothing here.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use crate::keys::{self, AgeRecipient, RecoveryKey};
use crate::timelines::{BackupTimeline, BackupTimelines};
use crate::{Bucket, Error, OffsiteTarget};

const FOLDER: &str = "volumes";
const PASSWORD: &str = "password.age";
/// Its first line names the recipients of every [`PASSWORD`]. Each further line names those of the files beside them.
const RECIPIENTS: &str = "recipients";

/// Whether the present recovery keys open the passwords of the repositories.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PasswordState {
    Current,
    /// They open them through files of their own.
    Beside,
    Outdated,
    /// Version 0.4.0 has not noted it.
    Unknown,
}

/// Paths begin with the name of a repository.
#[derive(Clone)]
pub struct VolumeFolder {
    bucket: Bucket,
    recipients: Arc<[AgeRecipient]>,
}

fn inside(path: &str) -> String {
    format!("{FOLDER}/{path}")
}

/// Where a cluster that may be a spare stores a password for one of its keys.
fn password_beside(repository: &str, recipient: &AgeRecipient) -> String {
    format!("{repository}/password-{}.age", recipient.fingerprint())
}

impl From<OffsiteTarget> for VolumeFolder {
    fn from(target: OffsiteTarget) -> Self {
        Self { bucket: target.bucket.patient(), recipients: target.recipients }
    }
}

/// Such a folder cannot write passwords.
impl From<Bucket> for VolumeFolder {
    fn from(bucket: Bucket) -> Self {
        Self { bucket, recipients: Arc::default() }
    }
}

impl BackupTimelines {
    /// The timelines whose parent went on beside them, and was not dropped. Their volumes are not the real ones.
    pub fn branches(&self) -> impl Iterator<Item = &BackupTimeline> {
        self.all().iter().filter(|timeline| {
            let parent = timeline.earlier.first().and_then(|id| self.get(*id));
            parent.is_some_and(|parent| !parent.is_dropped && !timeline.ends(parent))
        })
    }
}

impl VolumeFolder {
    /// See [`Bucket::impatient`].
    #[must_use]
    pub fn impatient(self) -> Self {
        Self { bucket: self.bucket.impatient(), ..self }
    }

    pub fn bucket(&self) -> &Bucket {
        &self.bucket
    }

    pub async fn timelines(&self) -> Result<BackupTimelines, Error> {
        Ok(self.bucket.survey().await?.timelines)
    }

    pub fn location(&self, path: &str) -> String {
        self.bucket.location(&inside(path))
    }

    pub async fn repositories(&self) -> Result<Vec<String>, Error> {
        self.bucket.folders_in(FOLDER).await
    }

    /// The paths and sizes of all objects below a folder.
    pub async fn list(&self, folder: &str) -> Result<Vec<(String, u64)>, Error> {
        let objects = self.bucket.list_below(&inside(folder)).await?.into_iter();
        Ok(objects.filter_map(|it| Some((it.name.strip_prefix(&inside(""))?.to_owned(), it.size))).collect())
    }

    pub async fn get(&self, path: &str, range: Option<Range<u64>>) -> Result<Bytes, Error> {
        match range {
            Some(range) => self.bucket.get_range(&inside(path), range).await,
            None => self.bucket.get(&inside(path)).await,
        }
    }

    pub async fn put(&self, path: &str, contents: Bytes) -> Result<(), Error> {
        self.bucket.put_once(&inside(path), contents).await
    }

    pub async fn delete(&self, path: &str) -> Result<(), Error> {
        self.bucket.delete(&inside(path)).await
    }

    /// Names the recipients, in whatever order they were given.
    pub fn fingerprint(&self) -> String {
        let mut all: Vec<String> = self.recipients.iter().map(AgeRecipient::fingerprint).collect();
        all.sort();
        all.join(" ")
    }

    /// A folder that cannot write passwords has none to renew.
    pub async fn password_state(&self) -> Result<PasswordState, Error> {
        if self.recipients.is_empty() || self.bucket.is_read_only {
            return Ok(PasswordState::Current);
        }

        let noted = self.noted_recipients().await?;
        Ok(match noted.lines().position(|line| line == self.fingerprint()) {
            Some(0) => PasswordState::Current,
            Some(_) => PasswordState::Beside,
            None if noted.is_empty() => PasswordState::Unknown,
            None => PasswordState::Outdated,
        })
    }

    async fn noted_recipients(&self) -> Result<String, Error> {
        match self.get(RECIPIENTS, None).await {
            Err(Error::NotFound(_)) => Ok(String::new()),
            noted => Ok(String::from_utf8_lossy(&noted?).into_owned()),
        }
    }

    pub async fn mark_passwords(&self, state: PasswordState) -> Result<(), Error> {
        let text = match state {
            PasswordState::Current => self.fingerprint(),
            PasswordState::Beside => format!("{}\n{}", self.noted_recipients().await?, self.fingerprint()),
            PasswordState::Outdated | PasswordState::Unknown => "changing".to_owned(),
        };
        self.put(RECIPIENTS, text.into()).await
    }

    pub async fn has_password(&self, repository: &str) -> Result<bool, Error> {
        match self.get(&format!("{repository}/{PASSWORD}"), None).await {
            Err(Error::NotFound(_)) => Ok(false),
            found => found.map(|_| true),
        }
    }

    /// Lets the recovery key open a repository without the cluster.
    pub async fn put_password(&self, repository: &str, password: &str) -> Result<(), Error> {
        self.put_encrypted(&format!("{repository}/{PASSWORD}"), &self.recipients, password).await
    }

    /// Like [`Self::put_password`], but shuts no other key out.
    pub async fn put_password_beside(&self, repository: &str, password: &str) -> Result<(), Error> {
        for recipient in self.recipients.iter() {
            let path = password_beside(repository, recipient);
            self.put_encrypted(&path, std::slice::from_ref(recipient), password).await?;
        }
        Ok(())
    }

    async fn put_encrypted(&self, path: &str, recipients: &[AgeRecipient], password: &str) -> Result<(), Error> {
        let encrypted = keys::encrypt(recipients, Vec::new(), |plain| plain.write_all(password.as_bytes()))?;
        self.put(path, encrypted.into()).await
    }

    pub async fn password(&self, repository: &str, key: &RecoveryKey) -> Result<String, Error> {
        let usual = self.open_password(&format!("{repository}/{PASSWORD}"), key).await;
        if matches!(usual, Err(Error::WrongKey(_))) {
            for recipient in key.recipients() {
                match self.open_password(&password_beside(repository, &recipient), key).await {
                    Err(Error::NotFound(_)) => {}
                    found => return found,
                }
            }
        }
        usual
    }

    async fn open_password(&self, path: &str, key: &RecoveryKey) -> Result<String, Error> {
        key.open(self.location(path), &self.get(path, None).await?, |plain| Ok(std::io::read_to_string(plain)?))
    }
}
