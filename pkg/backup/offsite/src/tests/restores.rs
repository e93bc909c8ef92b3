//! Several timelines in one bucket.

use super::*;
use crate::timelines::TimelineId;

#[tokio::test]
async fn a_restore_takes_over_with_its_first_upload() {
    for sees_bucket in [true, false] {
        let old = World::new().await;
        old.archive("a").await;
        let new = old.restored(RestoreTarget::default(), sees_bucket).await;
        if !sees_bucket {
            // The file is older than the end of the archive.
            old.archive("lost").await;
        }
        assert_eq!(old.latest().await.unwrap().header.cluster, Some(old.cluster()));
        new.archive("b").await;
        let header = new.latest().await.unwrap().header;
        assert_eq!((header.cluster, header.earlier), (Some(new.cluster()), vec![old.cluster()]));
        assert_eq!(new.problems().await, "");
    }
}

#[tokio::test]
async fn a_snapshot_from_before_a_restore_may_arrive_after_it() {
    let old = World::new().await;
    old.upload("x").await;
    old.write("a").await;
    let late = old.keeper.save("late", Arc::default()).await.unwrap();
    let new = old.restored(RestoreTarget::default(), true).await;
    new.upload("x").await;
    std::fs::copy(old.keeper.directory().join(&late.name), new.keeper.directory().join(&late.name)).unwrap();
    new.offsite.upload(&new.keeper, &late).await.unwrap();
    assert_eq!(new.latest().await.unwrap().header.cluster, Some(new.cluster()));
}

#[tokio::test]
async fn production_shows_itself_after_a_drill_and_loses_nothing() {
    let production = World::new().await;
    let first = production.upload("snapshot").await;
    let drill = production.restored(RestoreTarget::default(), true).await;
    // It has the same node name, and keeps one snapshot.
    drill.serve(None, eventually(async || drill.is_in_bucket().await)).await;
    assert!(drill.bucket().prune(Some(drill.cluster()), "snapshot", "n", 1).await.unwrap().is_empty());
    let kept = production.bucket().fetch(&first.name, &production.key).await.unwrap();
    assert_eq!(kept.header, first.header);

    production.write("only-in-production").await;
    let asks = async || matches!(production.latest().await, Err(Error::SeveralTimelines { .. }));
    production.serve(None, eventually(asks)).await;
    assert!(production.has_reported("BackupLineConflict") && production.is_in_bucket().await);
    assert!(production.problems().await.contains(&TimelineId(drill.cluster()).to_string()));

    let unknown = production.bucket().choose(TimelineId(7)).await.err().unwrap().to_string();
    assert!(unknown.contains("has no cluster") && unknown.contains(&TimelineId(production.cluster()).to_string()));
    production.bucket().choose(TimelineId(production.cluster())).await.unwrap();
    drill.archive("only-in-the-drill").await;
    assert_eq!(production.latest().await.unwrap().header.cluster, Some(production.cluster()));
    assert!(production.problems().await.is_empty() && drill.problems().await.contains("were chosen instead"));
}

#[tokio::test]
async fn a_restore_of_a_named_timeline_settles_the_question() {
    let production = World::new().await;
    production.archive("a").await;
    let drill = production.restored(RestoreTarget::default(), true).await;
    // This write lies between the drill's restore and its start.
    production.archive("b").await;
    drill.archive("c").await;
    assert!(matches!(production.latest().await, Err(Error::SeveralTimelines { .. })));
    let next =
        production.restored(RestoreTarget { time: None, timeline: Some(TimelineId(production.cluster())) }, true).await;
    next.archive("c").await;
    assert_eq!(next.latest().await.unwrap().header.cluster, Some(next.cluster()));
}
