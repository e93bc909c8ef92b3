//! Uploads and retention of snapshots.

use super::*;

#[tokio::test]
async fn a_snapshot_comes_back_only_whole_and_with_its_key() {
    let world = World::new().await;
    world.write("a").await;
    let saved = world.upload("x").await;
    let bucket = world.bucket();
    assert_eq!(bucket.snapshots().await.unwrap(), std::slice::from_ref(&saved));
    let archive = bucket.fetch(&saved.name, &world.key).await.unwrap();
    assert_eq!(archive.state.digest(), world.keeper.storage().state().digest());
    let other = RecoveryKey::parse(&RecoveryKey::generate().0).unwrap();
    assert!(matches!(bucket.fetch(&saved.name, &other).await, Err(Error::WrongKey(_))));
    let latest = moment::fetch(
        bucket,
        &other,
        RestoreTarget::default(),
        backup::ALL_KEYS,
        &mut DamageReport::default(),
        |_, _| {},
    )
    .await;
    assert!(matches!(latest, Err(Error::WrongKey(_))));
    world.change(&format!("{}.age", saved.name), |bytes| *bytes.last_mut().unwrap() ^= 1).await;
    let error = bucket.fetch(&saved.name, &world.key).await.err().unwrap().to_string();
    assert!(error.starts_with("s3://b/a/folder/x-n-") && error.contains("damaged"), "{error}");
    assert!(matches!(bucket.delete_snapshot("none").await, Err(Error::NotFound(_))));
}

#[tokio::test]
async fn a_large_object_goes_in_parts() {
    let bucket = Bucket::on(Arc::new(InMemory::new()), "b", "".into(), LIMIT);
    let bytes = [vec![1; 8 << 20], vec![2; 100]].concat();
    assert_eq!(bucket.put("large", &bytes).await.unwrap().size, bytes.len() as u64);
    assert!(bucket.get("large").await.unwrap() == bytes);
}

#[tokio::test]
async fn the_bucket_gets_a_first_snapshot_at_once_and_keeps_the_newest() {
    let world = World::new().await;
    assert!(world.problems().await.contains("has no snapshot of this cluster"));
    // An unreadable description holds up nothing.
    for name in ["old-h1-1.age", "old-h1-1.json"] {
        world.bucket().put(name, b"x").await.unwrap();
    }
    world
        .serve(None, async {
            eventually(async || world.names().await.len() == 2).await;
            world.write("a").await;
            let newest = world.keeper.save("snapshot", Arc::default()).await.unwrap().name;
            eventually(async || world.names().await == ["old-h1-1", &newest]).await;
        })
        .await;
    assert_eq!((world.problems().await.as_str(), world.reasons.lock().unwrap().len()), ("", 0));
}

#[tokio::test]
async fn snapshots_that_were_saved_earlier_are_uploaded_once() {
    let world = World::new().await;
    let by_hand = world.keeper.save("by-hand", Arc::default()).await.unwrap();
    let deleted = world.keeper.save("deleted", Arc::default()).await.unwrap();
    world.keeper.delete(&deleted.name).await.unwrap();
    let rotten = world.keeper.save("rotten", Arc::default()).await.unwrap();
    let file = std::fs::File::options().write(true).open(world.keeper.directory().join(&rotten.name));
    file.unwrap().set_len(rotten.size - 1).unwrap();
    world.serve(None, eventually(async || world.names().await.len() == 2)).await;
    assert_eq!(world.names().await[0], by_hand.name);
    assert!(world.has_reported("SnapshotUploadFailed"));
    assert_eq!(world.offsite.upload(&world.keeper, &by_hand).await.unwrap(), by_hand.name);
    assert!(world.keeper.awaiting_upload().await.unwrap().iter().all(|one| one.is_of("snapshot", "n")));
}

#[tokio::test]
async fn a_damaged_snapshot_pushes_no_intact_one_out() {
    let world = World::new().await;
    let mut names = Vec::new();
    for write in ["a", "b", "c"] {
        world.write(write).await;
        names.push(world.upload("x").await.name);
    }
    world.change(&format!("{}.age", names[2]), |bytes| bytes[500] ^= 1).await;
    assert_eq!(world.bucket().prune(None, "x", "n", 1).await.unwrap(), names[..1]);
    assert!(world.bucket().prune(None, "x", "other", 0).await.unwrap().is_empty());
}

#[tokio::test]
async fn a_snapshot_from_the_future_is_followed_by_a_new_one() {
    for (name, log_retention) in [("snapshot", None), (crate::snapshots::BASE, Some(HOUR))] {
        let world = World::new().await;
        let header = backup::SnapshotHeader {
            node: "n".to_owned(),
            created: (Timestamp::now() + HOUR * 720).as_second().cast_unsigned(),
            cluster: Some(world.cluster()),
            ..Default::default()
        };
        let (files, state) = (world.keeper.files().unwrap(), world.keeper.storage().state());
        let contents = backup::SnapshotContents { header, files, state };
        let future = backup::directory::save(world.keeper.directory(), name, &contents, &Default::default()).unwrap();
        world.offsite.upload(&world.keeper, &future).await.unwrap();
        if log_retention.is_some() {
            world.archive("a").await;
        }

        let has_new_one = async || world.names().await.iter().any(|other| *other != future.name);
        world.serve(log_retention, eventually(has_new_one)).await;
    }
}
