//! Writes, reads and deletes the files with the objects of backups.

use std::collections::BTreeSet;

use apimachinery::tree;
use futures::future::BoxFuture;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Secret;
use volume_api::backup_objects::{BackupObjects, ObjectsError, PackedObjects, new_objects_id};
use volume_api::catalogue::KeyedRepository;
use volume_api::files::{FileAction, FileError, FileKind, FileRequest, RepositoryName};
use volume_api::keys;
use volume_copy::{StoredCopies, StoredCopy};

use crate::place::{BackupPlace, from_bucket, from_repository};
use crate::shelf::BackupShelf;

fn request(repository: &RepositoryName, id: &str, action: FileAction) -> FileRequest {
    FileRequest::new(&repository.to_string(), FileKind::Objects, id, action)
}

fn objects_of(copy: &StoredCopy) -> Option<String> {
    Some(tree::parse_text(&copy.description).ok()?["objects"].as_str()?.to_owned())
}

/// Those of `files` that nothing names. There are none while a backup is unreadable, because it may name any.
fn unnamed(mut files: BTreeSet<String>, copies: &StoredCopies, recorded: Option<&str>) -> BTreeSet<String> {
    let named: BTreeSet<String> = copies.readable.iter().filter_map(objects_of).collect();
    files.retain(|id| copies.unreadable.is_empty() && !named.contains(id) && Some(id.as_str()) != recorded);
    files
}

impl BackupShelf {
    /// Reads the objects that a backup's description or a volume's record names.
    pub fn objects<'a>(
        &'a self,
        repository: &'a RepositoryName,
        id: &'a str,
        secret: &'a Secret,
    ) -> BoxFuture<'a, Result<BackupObjects, FileError>> {
        Box::pin(async move {
            let packed = self.read_objects(repository, id, secret).await?;
            packed.unpack().map_err(|error| self.unusable(repository, id, &error))
        })
    }

    fn unusable(&self, repository: &RepositoryName, id: &str, error: &ObjectsError) -> FileError {
        FileError::Failed(format!("{}/objects/{id}: {error}", self.place.location(&repository.to_string())))
    }

    async fn read_objects(&self, name: &RepositoryName, id: &str, secret: &Secret) -> Result<PackedObjects, FileError> {
        let file = self.place.request(request(name, id, FileAction::Read)).await?.contents;
        PackedObjects::open(&file, secret, name, id).map_err(|error| self.unusable(name, id, &error))
    }

    async fn write_objects(&self, to: &KeyedRepository, id: &str, objects: &PackedObjects) -> Result<(), FileError> {
        let contents = objects.seal(&to.keys, &to.name, id).map_err(|error| self.unusable(&to.name, id, &error))?;
        self.place.request(FileRequest { contents, ..request(&to.name, id, FileAction::Write) }).await.map(drop)
    }

    async fn list_objects(&self, name: &RepositoryName) -> Result<BTreeSet<String>, FileError> {
        let files = self.place.request(request(name, "", FileAction::List)).await?.files;
        Ok(files.into_iter().map(|(id, _)| id).collect())
    }

    pub(crate) async fn save_objects(
        &self,
        to: &KeyedRepository,
        objects: &PackedObjects,
    ) -> Result<String, FileError> {
        // This may be the first file of the folder, and a recovery expects a password in each.
        let name = to.name.to_string();
        if let BackupPlace::Bucket(folder) = &self.place
            && !folder.has_password(&name).await.map_err(from_bucket)?
        {
            let password = keys::password(&to.keys, &to.name).map_err(|error| from_repository(error.into()))?;
            folder.put_password(&name, &password.0).await.map_err(from_bucket)?;
        }

        let id = new_objects_id();
        self.write_objects(to, &id, objects).await.map(|()| id)
    }

    pub(crate) async fn find_objects(
        &self,
        repository: &KeyedRepository,
        recorded: Option<String>,
    ) -> Result<Option<String>, FileError> {
        let files = self.list_objects(&repository.name).await?;
        if files.is_empty() || recorded.as_ref().is_some_and(|id| files.contains(id)) {
            return Ok(recorded.filter(|_| !files.is_empty()));
        }

        let copies = self.copies(&repository.name, &repository.keys).await.map_err(from_repository)?.readable;
        let is_ours = |copy: &&StoredCopy| copy.backup.timeline().is_some_and(|it| self.timeline.includes(&it.id));
        Ok(copies.iter().rev().filter(is_ours).filter_map(objects_of).find(|id| files.contains(id)))
    }

    pub(crate) async fn mark_objects_changed(&self, repository: &KeyedRepository, id: &str) -> Result<(), FileError> {
        let mut objects = self.read_objects(&repository.name, id, &repository.keys).await?;
        objects.has_changed_meanwhile = true;
        self.write_objects(repository, id, &objects).await
    }

    pub(crate) async fn sweep_objects(&self, of: &KeyedRepository, recorded: Option<&str>) -> Result<(), FileError> {
        let files = self.list_objects(&of.name).await?;
        if files.iter().all(|id| Some(id.as_str()) == recorded) {
            return Ok(());
        }

        let password = keys::password(&of.keys, &of.name).map_err(|error| from_repository(error.into()))?;
        let copies = self.place.in_repository(&of.name, password, |it| it.copies()).await.map_err(from_repository)?;
        let is_abandoned = copies.is_none() && recorded.is_none();
        let unnamed = unnamed(files, &copies.unwrap_or_default(), recorded);
        // A copy of a cluster does not know the files that the records of its original name.
        if unnamed.is_empty() || !self.timelines().await?.owns_passwords(Timestamp::now()) {
            return Ok(());
        }
        if is_abandoned {
            return self.place.delete(&of.name).await;
        }
        self.remove_objects(&of.name, unnamed).await
    }

    /// Deletes the objects of backups that a person has just deleted, unless something else names them. It leaves other files
    /// alone, because the controller may be about to name one.
    pub(crate) async fn remove_objects_of(
        &self,
        name: &RepositoryName,
        deleted: &[StoredCopy],
        left: &StoredCopies,
        recorded: Option<&str>,
    ) -> Result<(), FileError> {
        self.remove_objects(name, unnamed(deleted.iter().filter_map(objects_of).collect(), left, recorded)).await
    }

    async fn remove_objects(&self, name: &RepositoryName, ids: BTreeSet<String>) -> Result<(), FileError> {
        for id in ids {
            self.place.request(request(name, &id, FileAction::Remove)).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn objects_stay_while_a_backup_or_the_record_may_name_them() {
        let copy = |description: &str| StoredCopy {
            id: String::new(),
            backup: Default::default(),
            method: Default::default(),
            files: 0,
            bytes: 0,
            description: description.to_owned(),
        };
        let files = || BTreeSet::from(["a", "b", "c"].map(String::from));
        let mut copies = StoredCopies { readable: vec![copy(r#"{"objects": "a"}"#), copy("")], unreadable: Vec::new() };
        assert_eq!(Vec::from_iter(unnamed(files(), &copies, Some("b"))), ["c"]);

        copies.unreadable.push("1".into());
        assert!(unnamed(files(), &copies, None).is_empty());
    }
}
