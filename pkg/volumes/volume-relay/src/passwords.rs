//! Lets a new recovery key open all repositories, also those of deleted claims, which get no further backup.

use k8s_openapi::api::core::v1::Secret;
use offsite::PasswordState;
use volume_api::files::FileError;
use volume_api::keys;

use crate::place::{BackupPlace, from_bucket};
use crate::shelf::BackupShelf;

impl BackupShelf {
    /// Needs one request unless the recipients have changed.
    pub(crate) async fn renew_passwords(&self, secret: &Secret) -> Result<(), FileError> {
        let BackupPlace::Bucket(folder) = &self.place else { return Ok(()) };
        let state = folder.password_state().await.map_err(from_bucket)?;
        if state == PasswordState::Current {
            return Ok(());
        }

        let names = self.place.repositories().await?;
        let lines = self.lines().await?;
        // A copy of the cluster may have other recipients, and must not shut the original's key out.
        if lines.is_dropped() || lines.branches.contains(&lines.own.id) {
            return Ok(());
        }
        if state == PasswordState::Outdated {
            // The key may be changed back before this ends.
            folder.mark_passwords(PasswordState::Outdated).await.map_err(from_bucket)?;
        } else if names.is_empty() {
            return Ok(());
        }

        for name in &names {
            let password = keys::password(secret, name).map_err(|error| FileError::Failed(error.to_string()))?;
            match self.place.in_repository(name, password.clone(), |_| Ok(())).await {
                Ok(Some(())) => folder.put_password(&name.to_string(), &password.0).await.map_err(from_bucket)?,
                Err(volume_copy::Error::Files(error)) => return Err(error),
                // Another cluster has made it, and the stored password is the only one that fits.
                Ok(None) | Err(_) => {}
            }
        }
        folder.mark_passwords(PasswordState::Current).await.map_err(from_bucket)
    }
}
