//! Requests for the files of a restic repository, wherever it is.
//! See <https://restic.readthedocs.io/en/stable/100_references.html#repository-layout>.

use bytes::Bytes;
use client::ObjectKey;
use serde::{Deserialize, Serialize};

use crate::room::MeasuredDisk;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum FileKind {
    Config,
    Key,
    Snapshot,
    Index,
    Pack,
    /// The server holds the locks of a job. With a write of this kind, a backup asks it to make its lock exclusive.
    Lock,
    /// The [`crate::backup_objects`]. Only a server reaches them, so no message of a job can name this kind.
    #[serde(skip)]
    Objects,
}

impl FileKind {
    pub fn directory(self) -> &'static str {
        match self {
            Self::Config => "config",
            Self::Key => "keys",
            Self::Snapshot => "snapshots",
            Self::Index => "index",
            Self::Pack => "data",
            Self::Lock => "locks",
            Self::Objects => "objects",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileRequest {
    pub repository: String,
    pub kind: FileKind,
    /// In hexadecimal digits. A list and the config have none.
    pub id: String,
    pub action: FileAction,
    /// For a write. It travels beside the JSON.
    #[serde(skip)]
    pub contents: Bytes,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FileAction {
    List,
    Read,
    /// The reply is shorter if the file ends earlier.
    ReadRange {
        offset: u32,
        length: u32,
    },
    Write,
    /// Succeeds if the file is gone already.
    Remove,
}

impl FileRequest {
    pub fn new(repository: &str, kind: FileKind, id: &str, action: FileAction) -> Self {
        Self { repository: repository.to_owned(), kind, id: id.to_owned(), action, contents: Bytes::new() }
    }

    /// The path in the repository: of the file, or of the directory for a list.
    pub fn path(&self) -> Result<String, FileError> {
        let directory = self.kind.directory();
        let id = &self.id;
        match self.kind {
            _ if self.action == FileAction::List => Ok(directory.to_owned()),
            FileKind::Config => Ok(directory.to_owned()),
            _ if !is_id(id) => Err(FileError::Failed(format!("{id:?} is not the name of a repository's file"))),
            FileKind::Pack => Ok(format!("{directory}/{}/{id}", &id[..2])),
            _ => Ok(format!("{directory}/{id}")),
        }
    }

    pub fn changes_something(&self) -> bool {
        matches!(self.action, FileAction::Write | FileAction::Remove)
    }
}

pub fn is_id(name: &str) -> bool {
    name.len() == 64 && name.bytes().all(|byte| byte.is_ascii_hexdigit())
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileReply {
    /// For a list: IDs and sizes.
    pub files: Vec<(String, u64)>,
    /// For a list of a directory.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk: Option<MeasuredDisk>,
    /// For a read. It travels beside the JSON.
    #[serde(skip)]
    pub contents: Bytes,
}

impl From<Bytes> for FileReply {
    fn from(contents: Bytes) -> Self {
        Self { contents, ..Self::default() }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum FileError {
    #[error("{0} does not exist")]
    NotFound(String),
    #[error("{0}")]
    Failed(String),
    /// The bucket is busy or out of reach. No worker gets this reply: its job ends, and is repeated.
    #[error("{0}")]
    Unavailable(String),
}

pub type FileResult = Result<FileReply, FileError>;

/// The name of a volume's repository among the backups. It names the claim, which may be deleted when somebody looks.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RepositoryName {
    pub claim: ObjectKey,
    pub volume: String,
}

impl RepositoryName {
    /// `None` for anything else in the directory.
    pub fn parse(name: &str) -> Option<Self> {
        let parts: Vec<&str> = name.split('_').collect();
        let [namespace, claim, volume] = parts[..] else { return None };
        let is_name = |part: &&str| apimachinery::validation::is_dns1123_subdomain(part).is_empty();
        parts.iter().all(is_name).then(|| Self { claim: ObjectKey::new(namespace, claim), volume: volume.to_owned() })
    }
}

impl std::fmt::Display for RepositoryName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}_{}_{}", self.claim.namespace, self.claim.name, self.volume)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_names_only_files_of_the_layout() {
        let path = |kind, id: &str| {
            let action = FileAction::Read;
            FileRequest { repository: "r".into(), kind, id: id.into(), action, contents: Bytes::new() }.path().ok()
        };
        let id = "ab".repeat(32);
        assert_eq!(path(FileKind::Pack, &id), Some(format!("data/ab/{id}")));
        assert_eq!(path(FileKind::Config, "../x").as_deref(), Some("config"));
        assert_eq!(path(FileKind::Index, &format!("../{}", &id[3..])), None);
    }

    #[test]
    fn no_node_can_ask_for_the_objects() {
        assert!(serde_json::from_str::<FileKind>(r#""Lock""#).is_ok());
        assert!(serde_json::from_str::<FileKind>(r#""Objects""#).is_err());
    }

    #[test]
    fn names_of_repositories_lead_back_to_their_claims() {
        let name = RepositoryName::parse("shop_db.1_pvc-7").unwrap();
        assert_eq!((name.claim.to_string(), name.to_string()), ("shop/db.1".into(), "shop_db.1_pvc-7".into()));
        for other in ["shop_db", "a_b_c_d", "a_b_../c", "__"] {
            assert_eq!(RepositoryName::parse(other), None, "{other}");
        }
    }
}
