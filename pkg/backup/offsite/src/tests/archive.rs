//! The log archive of one timeline.

use super::*;
use crate::segments::LogSegment;

#[tokio::test]
async fn a_stopping_archiver_uploads_the_last_changes() {
    let world = World::new().await;
    let stop = Shutdown::new();
    let archiver = world.archiver(HOUR);
    let uploader = world.uploader(Some(HOUR));
    let stopping = async {
        eventually(async || world.is_in_bucket().await).await;
        world.write("last").await;
        stop.trigger();
    };
    tokio::select! {
        () = uploader.run() => panic!("it ended"),
        _ = futures::future::join(archiver.run(&stop), stopping) => {}
    }
    assert!(world.is_in_bucket().await);
}

#[tokio::test]
async fn the_next_archiver_goes_on_without_a_gap() {
    let world = World::new().await;
    world.archive("a").await;
    world.write("while-none-runs").await;
    world.archive("b").await;
    assert_eq!(world.names().await.len(), 1);
    assert!(world.reasons.lock().unwrap().is_empty() && world.keeper.list().await.unwrap().is_empty());
    assert!(world.bucket().prune(None, "log-base", "n", 0).await.unwrap().is_empty(), "the log needs its base");
}

#[tokio::test]
async fn beyond_the_retention_only_the_newest_base_stays_with_the_changes_after_it() {
    let world = World::new().await;
    world.archive("a").await;
    let newest = world.upload("log-base").await;
    world.archive("b").await;
    let is_pruned = async || world.names().await == [&*newest.name];
    world.serve(Some(Duration::ZERO), eventually(is_pruned)).await;
    let log = segments::list_since(world.bucket(), world.cluster(), 0).await.unwrap();
    assert!(log.keys().all(|segment| segment.to > newest.header.revision) && world.is_in_bucket().await);
}

#[tokio::test]
async fn changes_that_the_store_has_forgotten_are_reported_as_a_gap() {
    let world = World::new().await;
    let forgotten = LogSegment { from: 0, to: 0, ended: 0 };
    world.bucket().put(&forgotten.name(world.cluster()), b"x").await.unwrap();
    world.archive("a").await;
    assert_eq!(*world.reasons.lock().unwrap(), ["LogArchiveGap"]);
}
