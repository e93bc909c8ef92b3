//! Lets a new recovery key open all repositories, also those of deleted claims, which get no further backup.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Secret;
use offsite::{PasswordState, VolumeFolder};
use volume_api::files::FileError;
use volume_api::keys::{self, Password};

use crate::place::{BackupPlace, from_bucket};
use crate::shelf::BackupShelf;

/// `is_owner` comes from [`volume_api::timelines::TimelineView::owns_passwords`].
pub(crate) async fn store_password(
    folder: &VolumeFolder,
    repository: &str,
    password: &Password,
    is_owner: bool,
) -> Result<(), FileError> {
    if is_owner {
        folder.put_password(repository, &password.0).await.map_err(from_bucket)
    } else {
        folder.put_password_beside(repository, &password.0).await.map_err(from_bucket)
    }
}

impl BackupShelf {
    /// Needs one request unless the recipients have changed.
    pub(crate) async fn renew_passwords(&self, secret: &Secret) -> Result<(), FileError> {
        let BackupPlace::Bucket(folder) = &self.place else { return Ok(()) };
        let state = folder.password_state().await.map_err(from_bucket)?;
        if state == PasswordState::Current {
            return Ok(());
        }

        let is_owner = self.timelines().await?.owns_passwords(Timestamp::now());
        if state == PasswordState::Beside && !is_owner {
            return Ok(());
        }

        let names = self.place.repositories().await?;
        if state == PasswordState::Unknown && names.is_empty() {
            return Ok(());
        }
        if state == PasswordState::Outdated && is_owner {
            // The key may be changed back before this ends.
            folder.mark_passwords(PasswordState::Outdated).await.map_err(from_bucket)?;
        }

        for name in &names {
            let password = keys::password(secret, name).map_err(|error| FileError::Failed(error.to_string()))?;
            match self.place.in_repository(name, password.clone(), |_| Ok(())).await {
                Ok(Some(())) => store_password(folder, &name.to_string(), &password, is_owner).await?,
                Err(volume_copy::Error::Files(error)) => return Err(error),
                // Another cluster has made it, and the stored password is the only one that fits.
                Ok(None) | Err(_) => {}
            }
        }
        let state = if is_owner { PasswordState::Current } else { PasswordState::Beside };
        folder.mark_passwords(state).await.map_err(from_bucket)
    }
}
