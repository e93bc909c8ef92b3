//! Real stores, and a bucket in memory.
#![allow(clippy::unwrap_used)] // A failed expectation is what a test is for.

mod archive;
mod damage;
mod keys;
mod providers;
mod restores;
mod snapshots;

use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use backup::directory::ListedSnapshot;
use backup::schedule::SnapshotSchedule;
use backup::{SnapshotKeeper, keeper};
use component_base::Shutdown;
use jiff::Timestamp;
use object_store::memory::InMemory;
use serde_json::json;
use storage::{NewObject, SelectorAttributes, Storage};

use crate::archiver::LogArchiver;
use crate::moment::{self, DamageReport, FetchedArchive, RestoreTarget};
use crate::segments;
use crate::uploader::Uploader;
use crate::{Bucket, Error, OffsiteTarget, RecoveryKey};

const LIMIT: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3600);

/// A server with the node name `n`.
struct World {
    offsite: OffsiteTarget,
    keeper: SnapshotKeeper,
    key: Arc<RecoveryKey>,
    reasons: Mutex<Vec<String>>,
    _directory: tempfile::TempDir,
}

impl World {
    async fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let (secret, public) = RecoveryKey::generate();
        std::fs::create_dir(directory.path().join("server")).unwrap();
        std::fs::write(directory.path().join("server/token"), "a-token").unwrap();
        let bucket = Bucket::on(Arc::new(InMemory::new()), "b", "a/folder".into(), LIMIT);
        // As Windows saves it.
        let key = RecoveryKey::parse(&secret.replace('\n', "\r\n")).unwrap();
        Self::open(directory, OffsiteTarget::new(bucket, [public].into()), Arc::new(key)).await
    }

    async fn open(directory: tempfile::TempDir, offsite: OffsiteTarget, key: Arc<RecoveryKey>) -> Self {
        let server = directory.path().join("server");
        let keeper = SnapshotKeeper::new(keeper::SnapshotSource {
            storage: Storage::open(storage::Config::new(server.join("db"))).await.unwrap(),
            pki: pki::Pki::load_or_create(&server.join("tls"), &pki::PkiOptions::default()).unwrap(),
            data_dir: directory.path().to_owned(),
            directory: directory.path().join("snapshots"),
            disk: None,
            node: "n".to_owned(),
            settings: Default::default(),
            uploads: true,
        });
        Self { offsite, keeper, key, reasons: Mutex::default(), _directory: directory }
    }

    /// Another server with the same settings. Unless the restore `sees_bucket`, it is like one from a local file.
    async fn restored(&self, wanted: RestoreTarget, sees_bucket: bool) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let FetchedArchive { archive, replaces } = self.fetch(wanted).await.0.unwrap();
        let replaces = sees_bucket.then_some(replaces);
        let now = Timestamp::now().as_second().cast_unsigned();
        backup::drill::restore_and_open((Path::new("log"), archive), replaces, directory.path(), now).unwrap();
        Self::open(
            directory,
            OffsiteTarget::new(self.bucket().clone(), self.offsite.recipients.clone()),
            self.key.clone(),
        )
        .await
    }

    fn bucket(&self) -> &Bucket {
        &self.offsite.bucket
    }

    fn cluster(&self) -> u64 {
        self.keeper.storage().cluster_id().unwrap_or(0)
    }

    async fn write(&self, name: &str) {
        let object = NewObject::encode(&json!({"metadata": {"name": name}}), SelectorAttributes::default());
        self.keeper.storage().create(&format!("/registry/things/{name}"), object).await.unwrap();
    }

    /// Saves and uploads a snapshot. Returns it with its name in the bucket.
    async fn upload(&self, name: &str) -> ListedSnapshot {
        let saved = self.keeper.save(name, Arc::default()).await.unwrap();
        ListedSnapshot { name: self.offsite.upload(&self.keeper, &saved).await.unwrap(), ..saved }
    }

    fn report(&self) -> impl Fn(&str, &str) {
        |reason, _| self.reasons.lock().unwrap().push(reason.to_owned())
    }

    fn has_reported(&self, reason: &str) -> bool {
        self.reasons.lock().unwrap().iter().any(|reported| reported == reason)
    }

    /// With a log archive there is no schedule, and the reverse. The bucket keeps one scheduled snapshot.
    fn uploader(
        &self,
        log_retention: Option<Duration>,
    ) -> Uploader<impl Fn(Timestamp) -> Option<Timestamp>, impl Fn(&str, &str)> {
        Uploader {
            offsite: self.offsite.clone(),
            keeper: self.keeper.clone(),
            schedule: SnapshotSchedule {
                next_time: |after: Timestamp| Some(after + HOUR),
                name: "snapshot".to_owned(),
                retention: 1,
            },
            is_scheduled: log_retention.is_none(),
            retention: 1,
            log_retention,
            check_interval: Duration::from_millis(50),
            report: self.report(),
        }
    }

    fn archiver(&self, interval: Duration) -> LogArchiver<impl Fn(&str, &str)> {
        LogArchiver { offsite: self.offsite.clone(), keeper: self.keeper.clone(), interval, report: self.report() }
    }

    /// Runs the server's loops until `work` ends.
    async fn serve(&self, log_retention: Option<Duration>, work: impl Future<Output = ()>) {
        let archiver = self.archiver(Duration::ZERO);
        let uploader = self.uploader(log_retention);
        let never = Shutdown::new();
        tokio::select! {
            () = archiver.run(&never), if log_retention.is_some() => panic!("it ended"),
            () = uploader.run() => panic!("it ended"),
            () = work => {}
        }
        self.offsite.signals.log_continues_from(None);
    }

    /// Runs the loops until a write is in the bucket.
    async fn archive(&self, name: &str) {
        self.serve(Some(HOUR), async {
            eventually(async || self.is_in_bucket().await).await;
            self.write(name).await;
            eventually(async || self.is_in_bucket().await).await;
        })
        .await;
    }

    /// Whether this server's timeline gives its present state.
    async fn is_in_bucket(&self) -> bool {
        let found = self
            .fetch(RestoreTarget { time: None, timeline: Some(crate::timelines::TimelineId(self.cluster())) })
            .await
            .0;
        found.is_ok_and(|found| found.archive.state.digest() == self.keeper.storage().state().digest())
    }

    async fn fetch(&self, wanted: RestoreTarget) -> (Result<FetchedArchive, Error>, DamageReport) {
        let mut findings = DamageReport::default();
        (moment::fetch(self.bucket(), &self.key, wanted, backup::ALL_KEYS, &mut findings, |_, _| {}).await, findings)
    }

    async fn latest(&self) -> Result<backup::Archive, Error> {
        self.fetch(RestoreTarget::default()).await.0.map(|found| found.archive)
    }

    /// What `coracle status` would say.
    async fn problems(&self) -> String {
        self.offsite.check(&self.keeper).await.problems.join("; ")
    }

    async fn names(&self) -> Vec<String> {
        self.bucket().snapshots().await.unwrap().into_iter().map(|one| one.name).collect()
    }

    async fn segments(&self) -> Vec<String> {
        let all = segments::list(self.bucket(), self.cluster()).await.unwrap();
        all.iter().map(|segment| segment.name(self.cluster())).collect()
    }

    async fn change(&self, object: &str, change: impl FnOnce(&mut Vec<u8>)) {
        let mut bytes = self.bucket().get(object).await.unwrap().to_vec();
        change(&mut bytes);
        self.bucket().put(object, &bytes).await.unwrap();
    }
}

async fn eventually(holds: impl AsyncFn() -> bool) {
    let check = async || {
        testkit::ensure!(holds().await, "the condition does not hold");
        Ok(())
    };
    testkit::Wait::polling().until(check).await.unwrap();
}
