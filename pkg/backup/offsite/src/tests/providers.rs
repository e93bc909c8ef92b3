//! Buckets that are busy or old, behind HTTP.

use ::bucket::{Busy, Object, Server};
use backup::SnapshotHeader;
use http::StatusCode;
use sha2::{Digest as _, Sha256};

use super::*;
use crate::checksum::Checksum;
use crate::objects::SnapshotDescription;
use crate::segments::LogSegment;
use crate::{BucketLookup, S3Settings};

const DAY: u64 = 24 * 3600;
/// An idle cluster writes one every 20 seconds.
const SEGMENTS_OF_A_DAY: u64 = DAY / 20;

impl World {
    fn move_to_new_provider(&mut self) -> Server {
        let server = Server::start([127, 0, 0, 1].into()).unwrap();
        let settings = S3Settings {
            endpoint: server.address.to_string(),
            bucket: ::bucket::NAME.to_owned(),
            lookup: BucketLookup::Path,
            directory: String::new(),
            region: "here".to_owned(),
            access_key: "test".to_owned(),
            secret_key: "test".to_owned(),
            session_token: None,
            authority: None,
            verifies: false,
            is_plain_http: true,
            timeout: LIMIT,
        };
        self.offsite = OffsiteTarget::new(Bucket::open(&settings).unwrap(), self.offsite.recipients.clone());
        server
    }

    /// The requests of a check that finds nothing, by a server that has looked at the bucket before.
    async fn cost_of_status(&self, server: &Server) -> usize {
        self.bucket().snapshots().await.unwrap();
        server.state().requests.clear();

        let finding = self.offsite.examine(&self.keeper, &self.bucket().survey().await.unwrap(), true).await.unwrap();
        assert_eq!(finding.problems(self.bucket()), [""; 0]);
        server.state().requests.len()
    }
}

#[tokio::test]
async fn a_restore_waits_for_a_busy_bucket() {
    let mut world = World::new().await;
    let server = world.move_to_new_provider();
    world.archive("a").await;

    world.offsite.bucket = world.bucket().clone().patient();
    server.state().delay = Duration::from_millis(50);
    server.state().busy = Some(Busy::new("log/", Duration::from_secs(5)));
    assert!(world.is_in_bucket().await);
}

#[tokio::test]
async fn a_refusal_that_lasts_is_no_reason_to_restore_less() {
    let mut world = World::new().await;
    let server = world.move_to_new_provider();
    world.upload("older").await;
    world.archive("a").await;

    for (prefix, status, code) in [
        ("log/", StatusCode::SERVICE_UNAVAILABLE, "SlowDown"),
        ("log-base", StatusCode::TOO_MANY_REQUESTS, "TooManyRequests"),
        ("log/", StatusCode::BAD_REQUEST, "ExpiredToken"),
        ("log-base", StatusCode::FORBIDDEN, "AccessDenied"),
    ] {
        let mut busy = Busy::new(prefix, HOUR);
        (busy.status, busy.code) = (status, code);
        server.state().busy = Some(busy);

        let error = world.latest().await.err().unwrap().to_string();
        assert!(error.contains(code) && !error.contains("--to"), "{error}");
        assert_eq!(error.contains("try again"), matches!(code, "SlowDown" | "TooManyRequests"), "{error}");
    }
}

/// Adds the uploads of a day that begins at a Unix time. Each second has one revision, of the same number.
fn add_day(server: &Server, cluster: u64, start: u64, segments: u64) {
    let objects = &mut server.state().objects;
    let data = Object::new("encrypted");
    let checksum = Checksum::new(data.bytes.len() as u64, Sha256::new_with_prefix(&data.bytes), Some(&data.etag()));

    // The base lies inside a segment, as it usually does.
    for (name, created) in [("log-base", start + 5), ("snapshot", start + DAY / 2)] {
        let name = format!("{name}-n-{created}");
        let node = "n".to_owned();
        let header = SnapshotHeader { node, created, revision: created, cluster: Some(cluster), ..Default::default() };
        let listed = ListedSnapshot { name: name.clone(), size: 0, header, problem: None };
        let description = SnapshotDescription { listed, checksum: Some(checksum.clone()), late: false, keys: None };
        objects.insert(format!("{name}.json"), Object::new(json!(description).to_string()));
        objects.insert(format!("{name}.age"), data.clone());
    }

    let length = DAY / segments;
    for from in (start..start + DAY).step_by(length as usize) {
        let segment = LogSegment { from, to: from + length, ended: (from + length).cast_signed() * 1000 };
        objects.insert(segment.name(cluster), data.clone());
        objects.insert(segment.checksum_name(cluster, &checksum), Object::new(""));
    }
}

/// Its revision is beyond those of [`add_day`].
async fn world_with_a_past() -> World {
    let first = World::new().await;
    first.upload("x").await;
    first.restored(RestoreTarget::default(), true).await
}

/// The number of objects, and their bytes.
fn size_of(server: &Server) -> (usize, usize) {
    let objects = &server.state().objects;
    (objects.len(), objects.values().map(|object| object.bytes.len()).sum())
}

#[tokio::test]
async fn after_a_year_the_bucket_is_no_larger_and_the_status_costs_no_more() {
    /// The log covers four days, so the retention deletes two full ones. A year of those would take three million deletions.
    const FULL_DAYS: u64 = 6;
    let mut world = world_with_a_past().await;
    let cluster = world.cluster();
    let now = Timestamp::now().as_second().cast_unsigned();

    let young = world.move_to_new_provider();
    add_day(&young, cluster, now - DAY, SEGMENTS_OF_A_DAY);
    let on_first_day = world.cost_of_status(&young).await;

    let old = world.move_to_new_provider();
    let mut sizes = Vec::new();
    for days_ago in (1..=365).rev() {
        add_day(&old, cluster, now - days_ago * DAY, if days_ago > FULL_DAYS { 1 } else { SEGMENTS_OF_A_DAY });
        let survey = world.bucket().survey().await.unwrap();
        let retention = Duration::from_secs((days_ago - 1) * DAY) + 73 * HOUR;
        world.bucket().prune_snapshots(&survey, cluster, ("snapshot", "n"), 5).await.unwrap();
        world.bucket().prune_log(&survey, cluster, retention).await.unwrap();
        sizes.push(size_of(&old));
    }

    let (thin, full) = sizes.split_at(sizes.len() - FULL_DAYS as usize);
    for level in [&thin[4..], &full[3..]] {
        assert!(level.iter().all(|size| *size == level[0]), "{level:?}");
    }

    // Nothing that the last 72 hours need has gone, and nothing else has stayed.
    let log = segments::list(world.bucket(), cluster).await.unwrap();
    let run = segments::last_run(&log).unwrap();
    assert_eq!((run.from, run.to, log.len() as u64), (now - 4 * DAY, now, 4 * SEGMENTS_OF_A_DAY));

    println!("The status sends {on_first_day} requests. The bucket levels off at {:?} objects and bytes.", full[3]);
    assert_eq!(world.cost_of_status(&old).await, on_first_day);
}

#[tokio::test]
async fn the_status_waits_only_for_the_last_day_of_a_slow_listing() {
    let mut world = world_with_a_past().await;
    let server = world.move_to_new_provider();
    let now = Timestamp::now().as_second().cast_unsigned();
    for days_ago in 1..=4 {
        add_day(&server, world.cluster(), now - days_ago * DAY, SEGMENTS_OF_A_DAY);
    }

    // The 17 full pages of the whole log would take longer than a check may.
    server.state().full_page_delay = Duration::from_millis(600);
    assert_eq!(world.problems().await, "");
}

#[tokio::test]
async fn a_segment_that_began_long_before_a_revision_is_found() {
    let world = World::new().await;
    for (from, to) in [(10, 90_000), (90_000, 90_001)] {
        segments::upload(world.bucket(), 1, LogSegment { from, to, ended: 0 }, b"x").await.unwrap();
    }

    for (revision, expected) in [(0, 2), (300, 2), (89_999, 2), (90_000, 1), (900_000, 2)] {
        assert_eq!(segments::list_since(world.bucket(), 1, revision).await.unwrap().len(), expected, "{revision}");
    }
}
