//! A change of the recovery key.

use super::*;

impl World {
    fn replace_key(&mut self) {
        let (secret, public) = RecoveryKey::generate();
        self.offsite = OffsiteTarget::new(self.bucket().clone(), [public].into());
        self.key = Arc::new(RecoveryKey::parse(&secret).unwrap());
    }
}

#[tokio::test]
async fn the_status_fails_until_the_new_key_opens_the_newest_state() {
    for log_retention in [Some(HOUR), None] {
        let mut world = World::new().await;
        world.archive("a").await;
        world.upload("snapshot").await;

        world.replace_key();
        assert!(world.problems().await.contains("the new recovery key does not open"));

        world.serve(log_retention, eventually(async || world.problems().await.is_empty())).await;
        assert!(world.is_in_bucket().await);
    }
}

#[tokio::test]
async fn a_snapshot_that_names_no_keys_is_renewed() {
    let mut world = World::new().await;
    let saved = world.upload("snapshot").await;
    world.bucket().put(&format!("{}.json", saved.name), json!(saved).to_string().as_bytes()).await.unwrap();
    assert_eq!(world.problems().await, "");

    world.write("the-setting").await;
    world.replace_key();
    world.serve(None, eventually(async || world.is_in_bucket().await)).await;
}

#[tokio::test]
async fn the_key_of_a_spare_opens_the_passwords_beside_that_of_the_original() {
    use crate::{PasswordState, VolumeFolder};

    let mut world = World::new().await;
    let (original, first) = (VolumeFolder::from(world.offsite.clone()), world.key.clone());
    original.put_password("r", "secret").await.unwrap();
    original.mark_passwords(PasswordState::Current).await.unwrap();

    world.replace_key();
    let spare = VolumeFolder::from(world.offsite.clone());
    assert!(matches!(spare.password("r", &world.key).await, Err(crate::Error::WrongKey(_))));
    spare.put_password_beside("r", "secret").await.unwrap();
    spare.mark_passwords(PasswordState::Beside).await.unwrap();

    for (folder, key, state) in [(original, first, PasswordState::Current), (spare, world.key, PasswordState::Beside)] {
        assert_eq!(folder.password("r", &key).await.unwrap(), "secret");
        assert_eq!(folder.password_state().await.unwrap(), state);
    }
}
