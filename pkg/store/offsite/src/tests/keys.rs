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
