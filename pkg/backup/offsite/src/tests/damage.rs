//! Damaged, missing and foreign objects.

use super::*;

#[derive(Clone, Copy, Debug)]
enum Harm {
    Cut,
    CutOneByte,
    Flip,
    Delete,
}

const HARMS: [Harm; 4] = [Harm::Cut, Harm::CutOneByte, Harm::Flip, Harm::Delete];

impl World {
    async fn harm(&self, object: &str, harm: Harm) {
        match harm {
            Harm::Cut => self.change(object, |bytes| bytes.truncate(bytes.len() / 2)).await,
            Harm::CutOneByte => self.change(object, |bytes| bytes.truncate(bytes.len() - 1)).await,
            Harm::Flip => self.change(object, |bytes| *bytes.last_mut().unwrap() ^= 1).await,
            Harm::Delete => self.bucket().delete(object).await.unwrap(),
        }
    }

    /// Runs the loops until status and restore are both fine.
    async fn heal(&self, log_retention: Option<Duration>) {
        self.serve(log_retention, eventually(async || self.problems().await.is_empty())).await;
        let (found, findings) = self.fetch(RestoreTarget::default()).await;
        assert_eq!(found.unwrap().archive.state.digest(), self.keeper.storage().state().digest());
        assert_eq!(findings.problems, [""; 0]);
    }
}

#[tokio::test]
async fn a_damaged_snapshot_gives_way_to_an_older_one_and_is_replaced() {
    for (harm, log_retention) in HARMS.into_iter().zip([Some(HOUR), None, None, Some(HOUR)]) {
        let world = World::new().await;
        world.archive("a").await;
        let newest = world.upload("x").await.name;
        world.harm(&format!("{newest}.age"), harm).await;
        let (found, findings) = world.fetch(RestoreTarget::default()).await;
        assert_eq!(found.unwrap().archive.state.digest(), world.keeper.storage().state().digest());
        assert!(findings.problems[0].contains(&newest) && findings.problems[0].contains("/log-base-n-"), "{harm:?}");
        let listed = world.bucket().snapshots().await.unwrap();
        assert!(listed.iter().all(|one| one.problem.is_some() == (one.name == newest)), "{listed:?}");
        assert!(world.problems().await.contains(&newest), "{harm:?}");
        world.heal(log_retention).await;
        assert!(world.has_reported("BackupDamaged"));
    }
}

#[tokio::test]
async fn a_damaged_segment_fails_a_restore_and_leads_to_a_new_base() {
    for (harm, at) in HARMS.into_iter().zip([1, 0, 1, 1]) {
        let world = World::new().await;
        world.archive("a").await;
        world.archive("b").await;
        let segment = world.segments().await.remove(at);
        world.harm(&segment, harm).await;
        let Err(Error::Incomplete { why, last }) = world.latest().await else { panic!("{harm:?} is not noticed") };
        assert!(why.contains(&segment) && world.problems().await.contains(&segment), "{harm:?}: {why}");
        let found = world.fetch(RestoreTarget { time: Some(last), timeline: None }).await.0.unwrap();
        assert_eq!(found.archive.state.len(), at, "{harm:?}");
        world.heal(Some(HOUR)).await;
    }
}

#[tokio::test]
async fn a_gap_without_any_trace_names_the_last_time_too() {
    let world = World::new().await;
    world.archive("a").await;
    world.archive("b").await;
    world.bucket().delete(&world.segments().await[0]).await.unwrap();
    for checksum in world.bucket().list_below("checksums").await.unwrap() {
        world.bucket().delete(&checksum.name).await.unwrap();
    }
    let error = world.latest().await.err().unwrap().to_string();
    assert!(error.contains("has a gap") && error.contains("give --to 2"), "{error}");
    assert!(world.problems().await.contains("has a gap"));
    world.heal(Some(HOUR)).await;
}

#[tokio::test]
async fn an_emptied_bucket_is_filled_again() {
    for log_retention in [None, Some(HOUR)] {
        let world = World::new().await;
        world.archive("a").await;
        for object in world.bucket().list_below("").await.unwrap() {
            world.bucket().delete(&object.name).await.unwrap();
        }
        assert!(matches!(world.latest().await, Err(Error::Empty(_))) && !world.problems().await.is_empty());
        world.heal(log_retention).await;
    }
}

#[tokio::test]
async fn a_snapshot_is_used_without_its_description() {
    for harm in [Harm::Cut, Harm::Delete] {
        let world = World::new().await;
        world.upload("x").await;
        world.write("a").await;
        let newest = world.upload("y").await.name;
        world.harm(&format!("{newest}.json"), harm).await;
        let (found, findings) = world.fetch(RestoreTarget::default()).await;
        assert_eq!(found.unwrap().archive.state.len(), 1);
        assert!(findings.problems[0].contains("description"), "{:?}", findings.problems);
        world.bucket().delete_snapshot(&newest).await.unwrap();
        assert_eq!(world.names().await.len(), 1);
    }
}

#[tokio::test]
async fn a_truncated_snapshot_of_the_previous_version_is_not_listed_as_sound() {
    let world = World::new().await;
    let saved = world.upload("x").await;
    world.bucket().put(&format!("{}.json", saved.name), json!(saved).to_string().as_bytes()).await.unwrap();
    assert_eq!(world.bucket().snapshots().await.unwrap()[0].problem, None);
    world.harm(&format!("{}.age", saved.name), Harm::CutOneByte).await;
    assert!(world.bucket().snapshots().await.unwrap()[0].problem.as_ref().unwrap().contains("bytes instead of"));
}

#[tokio::test]
async fn foreign_objects_are_left_alone() {
    let world = World::new().await;
    world.archive("a").await;
    let in_log = format!("log/{:016x}/1-99-5.age", world.cluster());
    for name in ["notes.txt", "package.json", "report-2030.json", "mine.age", "log/other/x.age", &in_log] {
        world.bucket().put(name, b"{}").await.unwrap();
    }
    let (found, findings) = world.fetch(RestoreTarget::default()).await;
    assert!(found.is_ok() && findings.problems.is_empty() && findings.notes.is_empty());
    assert_eq!((world.problems().await.as_str(), world.names().await.len()), ("", 1));
}

#[tokio::test]
async fn a_wrong_size_in_a_listing_is_no_damage() {
    let world = World::new().await;
    world.upload("x").await;
    let survey = world.bucket().survey().await.unwrap();
    let snapshot = survey.snapshots_of(world.cluster())[0];
    let listed = crate::objects::BucketObject { size: 1, ..snapshot.data.clone().unwrap() };
    for _ in 0..2 {
        world.bucket().verify(&listed, snapshot.checksum.as_ref().unwrap(), false).await.unwrap();
    }
}
