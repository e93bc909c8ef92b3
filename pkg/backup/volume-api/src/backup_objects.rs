//! The Kubernetes objects that go with a backup of a volume.
//!
//! They are in the file `objects/ID` of the volume's repository, which restic ignores. A node knows the password of that
//! repository, but must not see the Secrets of a whole namespace. So the file is sealed with a key that only servers have.

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};

use apimachinery::json;
use bytes::Bytes;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Secret;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::files::RepositoryName;
use crate::keys::{self, MissingKey};

/// The limit for the JSON of one backup's objects. It bounds the memory of the server and of `coracle recover`.
const OBJECTS_BYTES_MAX: usize = 32 << 20;
/// The room for the summary beside the objects.
const SUMMARY_BYTES_MAX: usize = 1 << 20;
const ZSTD_LEVEL: i32 = 1;

#[derive(Clone, Debug, Default, PartialEq)]
pub struct BackupObjects {
    /// When they were listed. That is long before the backup if no workload used the PVC any more.
    pub time: Timestamp,
    /// The store's revision at which they were listed.
    pub revision: u64,
    /// An upgrade began between the listing and the end of the backup, so the data may be newer than the objects.
    pub has_changed_meanwhile: bool,
    /// The plural of each object's resource, and the whole object as JSON. Parsed, they would take ten times as much.
    pub objects: Vec<(String, String)>,
    /// The resources that could not be listed, or were left out for their size, as `PLURAL` or `PLURAL.GROUP`.
    pub unlisted: Vec<String>,
}

/// The reason for a backup that neither the schedule nor a person has asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum BackupOccasion {
    /// Also any other change in the namespace that has begun a backup, such as a new PVC.
    AfterUpgrade,
    BeforeRestore,
    AfterRestore,
}

impl BackupOccasion {
    pub fn describe(self) -> &'static str {
        match self {
            Self::AfterUpgrade => "after a change",
            Self::BeforeRestore => "before a restore",
            Self::AfterRestore => "after a restore",
        }
    }
}

/// The strongest tie between a PVC and the objects of its namespace, the weakest first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ClaimUsage {
    #[default]
    Unused,
    /// A Job, a CronJob or a pod without a controller uses it. Such objects often outlive their application.
    Occasional,
    Workload,
}

/// What a volume's record says about the objects that were last saved for it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ObjectsState {
    /// How those objects use the PVC. Only objects that use it at least as much replace them.
    pub usage: ClaimUsage,
    /// A digest of the workloads' versions and of the data's version. The objects are saved again when it changes.
    pub saved_for: String,
    /// Why the last backup has no objects.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failure: Option<String>,
}

#[derive(Debug, thiserror::Error)]
pub enum ObjectsError {
    #[error(transparent)]
    Key(#[from] MissingKey),
    #[error("the file is damaged, or another cluster has written it")]
    Sealed,
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
}

/// The last line of a file. Each earlier line has a plural, a space and an object.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Summary {
    time: Timestamp,
    revision: u64,
    unlisted: Vec<String>,
}

/// Compresses objects while they are listed, so that they are never all in memory.
pub struct ObjectsWriter {
    encoder: zstd::Encoder<'static, Vec<u8>>,
    bytes: usize,
}

/// The compressed objects, before they are sealed.
#[derive(Clone)]
pub struct PackedObjects {
    compressed: Bytes,
    pub has_changed_meanwhile: bool,
}

impl ObjectsWriter {
    pub fn new() -> io::Result<Self> {
        Ok(Self { encoder: zstd::Encoder::new(Vec::new(), ZSTD_LEVEL)?, bytes: 0 })
    }

    /// Returns false, and leaves the object out, if it does not fit.
    pub fn add(&mut self, plural: &str, object: &Value) -> io::Result<bool> {
        let line = format!("{plural} {object}\n");
        if self.bytes + line.len() > OBJECTS_BYTES_MAX {
            return Ok(false);
        }
        self.bytes += line.len();
        self.encoder.write_all(line.as_bytes()).map(|()| true)
    }

    pub fn finish(mut self, time: Timestamp, revision: u64, unlisted: Vec<String>) -> io::Result<PackedObjects> {
        self.encoder.write_all(&serde_json::to_vec(&Summary { time, revision, unlisted })?)?;
        Ok(PackedObjects { compressed: self.encoder.finish()?.into(), has_changed_meanwhile: false })
    }
}

fn cipher(secret: &Secret, repository: &RepositoryName) -> Result<LessSafeKey, ObjectsError> {
    let key = UnboundKey::new(&CHACHA20_POLY1305, keys::objects_key(secret, repository)?.as_ref());
    Ok(LessSafeKey::new(key.map_err(|_| ObjectsError::Sealed)?))
}

/// A random ID for a new file.
pub fn new_objects_id() -> String {
    hex::encode(rand::random::<[u8; 32]>())
}

impl PackedObjects {
    /// Returns the contents of the file: a nonce, and then one encrypted byte of flags and the compressed lines.
    pub fn seal(&self, secret: &Secret, repository: &RepositoryName, id: &str) -> Result<Bytes, ObjectsError> {
        let nonce: [u8; NONCE_LEN] = rand::random();
        let mut file = [&nonce[..], &[u8::from(self.has_changed_meanwhile)], &self.compressed].concat();
        let tag = cipher(secret, repository)?
            .seal_in_place_separate_tag(Nonce::assume_unique_for_key(nonce), Aad::from(id), &mut file[NONCE_LEN..])
            .map_err(|_| ObjectsError::Sealed)?;
        file.extend_from_slice(tag.as_ref());
        Ok(file.into())
    }

    pub fn open(file: &[u8], secret: &Secret, repository: &RepositoryName, id: &str) -> Result<Self, ObjectsError> {
        let (nonce, sealed) = file.split_first_chunk::<NONCE_LEN>().ok_or(ObjectsError::Sealed)?;
        let mut sealed = sealed.to_vec();
        let plain = cipher(secret, repository)?
            .open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::from(id), &mut sealed)
            .map_err(|_| ObjectsError::Sealed)?;
        let (flags, compressed) = plain.split_first().ok_or(ObjectsError::Sealed)?;
        Ok(Self { compressed: Bytes::copy_from_slice(compressed), has_changed_meanwhile: flags & 1 != 0 })
    }

    pub fn unpack(&self) -> Result<BackupObjects, ObjectsError> {
        let plain = zstd::Decoder::new(&self.compressed[..])?.take((OBJECTS_BYTES_MAX + SUMMARY_BYTES_MAX) as u64);
        let mut objects = Vec::new();
        for line in BufReader::new(plain).lines() {
            let line = line?;
            if line.starts_with('{') {
                let Summary { time, revision, unlisted } = json::from_str(&line)?;
                let has_changed_meanwhile = self.has_changed_meanwhile;
                return Ok(BackupObjects { time, revision, has_changed_meanwhile, objects, unlisted });
            }
            let (plural, object) = line.split_once(' ').unwrap_or_default();
            objects.push((plural.to_owned(), object.to_owned()));
        }
        Err(io::Error::from(io::ErrorKind::UnexpectedEof).into())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::keys::new_secret;

    #[test]
    fn a_file_opens_only_in_its_cluster_under_its_own_name() {
        let [own, other] = ["a_b_c", "a_b_d"].map(|name| RepositoryName::parse(name).unwrap());
        let secret = new_secret();
        let object = json!({"kind": "ConfigMap", "data": {"text": "two words\nand a line"}});
        let mut writer = ObjectsWriter::new().unwrap();
        assert!(writer.add("configmaps", &object).unwrap());
        let packed = writer.finish(Timestamp::UNIX_EPOCH, 7, vec!["dbs.example.com".into()]).unwrap();
        let file = PackedObjects { has_changed_meanwhile: true, ..packed }.seal(&secret, &own, "1").unwrap();

        let expected = BackupObjects {
            time: Timestamp::UNIX_EPOCH,
            revision: 7,
            has_changed_meanwhile: true,
            objects: vec![("configmaps".into(), object.to_string())],
            unlisted: vec!["dbs.example.com".into()],
        };
        assert_eq!(PackedObjects::open(&file, &secret, &own, "1").unwrap().unpack().unwrap(), expected);
        assert!(PackedObjects::open(&file, &secret, &own, "2").is_err());
        assert!(PackedObjects::open(&file, &secret, &other, "1").is_err());
        assert!(PackedObjects::open(&file, &new_secret(), &own, "1").is_err());
        assert!((0..file.len()).all(|length| PackedObjects::open(&file[..length], &secret, &own, "1").is_err()));
    }

    #[test]
    fn an_object_that_does_not_fit_is_left_out() {
        let mut writer = ObjectsWriter { bytes: OBJECTS_BYTES_MAX - 50, ..ObjectsWriter::new().unwrap() };
        assert!(!writer.add("secrets", &json!({"data": "x".repeat(50)})).unwrap());
        assert!(writer.add("secrets", &json!({})).unwrap());
        assert_eq!(writer.finish(Timestamp::UNIX_EPOCH, 1, Vec::new()).unwrap().unpack().unwrap().objects.len(), 1);
    }
}
