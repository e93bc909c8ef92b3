//! Keeps the changes to one kind of file in memory, so that rustic sees a mended repository while the real one stays as it is.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use volume_api::files::{FileAction, FileError, FileKind, FileReply, FileRequest, FileResult};

use crate::backend::RepositoryFiles;

/// For one repository, and not for packs, which are read in parts.
pub(crate) struct ShadowFiles {
    real: Arc<dyn RepositoryFiles>,
    kind: FileKind,
    /// By ID. `None` stands for a removed file.
    changes: Mutex<HashMap<String, Option<Bytes>>>,
}

impl ShadowFiles {
    pub fn new(real: Arc<dyn RepositoryFiles>, kind: FileKind) -> Self {
        Self { real, kind, changes: Mutex::default() }
    }
}

impl RepositoryFiles for ShadowFiles {
    fn request(&self, request: FileRequest) -> FileResult {
        if request.kind != self.kind {
            return self.real.request(request);
        }

        let id = if self.kind == FileKind::Config { String::new() } else { request.id.clone() };
        let mut changes = self.changes.lock();
        match request.action {
            FileAction::Write | FileAction::Remove => {
                changes.insert(id, (request.action == FileAction::Write).then_some(request.contents));
                Ok(FileReply::default())
            }
            FileAction::List => {
                let mut reply = self.real.request(request)?;
                reply.files.retain(|(id, _)| !changes.contains_key(id));
                reply
                    .files
                    .extend(changes.iter().filter_map(|(id, new)| Some((id.clone(), new.as_ref()?.len() as u64))));
                Ok(reply)
            }
            FileAction::Read | FileAction::ReadRange { .. } => match changes.get(&id) {
                Some(contents) => contents.clone().map(Into::into).ok_or(FileError::NotFound(id)),
                None => self.real.request(request),
            },
        }
    }
}
