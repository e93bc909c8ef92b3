//! Leader election with a `coordination.k8s.io/v1` Lease: one of several processes runs the loops.
//! Follows `k8s.io/client-go/tools/leaderelection`.
//!
//! A Lease has expired when *this* process has seen it unchanged for its whole duration; clocks are never compared.
//! Followers do not poll. They watch the Lease, so that they take over at once when it is released, and set a timer for
//! its expiry. Every takeover is a compare-and-set on resourceVersion.

use std::future::Future;
use std::time::Duration;

use component_base::Shutdown;
use component_base::clock::until_beat;
use futures::future::BoxFuture;
use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use kube::Client;
use kube::api::{ObjectMeta, PostParams};
use tokio::time::{Instant, sleep, timeout};

use crate::api::Api;
use crate::cached::WatchScope;
use crate::informer::Informers;
use crate::store::Subscription;

pub mod lease_timings;

/// The time limits of an election. A leader that cannot renew for `renew_deadline` stops before another can take over
/// after `lease_duration`.
#[derive(Clone, Copy, Debug)]
pub struct ElectionTimings {
    pub lease_duration: Duration,
    pub renew_deadline: Duration,
    pub retry_period: Duration,
}

impl Default for ElectionTimings {
    /// Upstream's: 15 s, 10 s, 2 s.
    fn default() -> Self {
        Self {
            lease_duration: Duration::from_secs(15),
            renew_deadline: Duration::from_secs(10),
            retry_period: Duration::from_secs(2),
        }
    }
}

/// The longest time that a slow store adds to the deadline of a renewal, in seconds.
const ALLOWANCE_MAX: u64 = 10;

impl ElectionTimings {
    /// The whole seconds that a renewal needs beyond its half of the deadline if writes take this long. The Lease lasts
    /// longer by twice as much and says so, so the other candidates need not measure the same.
    fn allowance(&self, write_time: Duration) -> Duration {
        let missing = (write_time * 6).saturating_sub(self.renew_deadline / 2);
        Duration::from_secs(missing.as_secs().min(ALLOWANCE_MAX))
    }
}

/// The Lease, and the identity that wants it.
#[derive(Clone, Debug)]
pub struct Election {
    pub namespace: String,
    pub name: String,
    /// Differs between processes, such as `<host>_<uuid>`.
    pub identity: String,
    pub timings: ElectionTimings,
}

impl Election {
    /// A Lease in `kube-system`, as upstream's components have it.
    pub fn new(name: &str, identity: &str, timings: ElectionTimings) -> Self {
        Self { namespace: "kube-system".into(), name: name.into(), identity: identity.into(), timings }
    }
}

/// Runs `lead` whenever this process holds the Lease, until `shutdown`. Its [`Shutdown`] is triggered when the Lease is
/// lost or the process stops. The Lease is released only after `lead` has returned. If `lead` returns early, the Lease
/// is released and acquired again.
pub fn run<'a, F, Fut>(client: Client, election: Election, shutdown: Shutdown, mut lead: F) -> BoxFuture<'a, ()>
where
    F: FnMut(Shutdown) -> Fut + Send + 'a,
    Fut: Future<Output = ()> + Send + 'a,
{
    run_boxed(client, election, shutdown, Box::new(move |term| Box::pin(lead(term))))
}

type Lead<'a> = Box<dyn FnMut(Shutdown) -> BoxFuture<'a, ()> + Send + 'a>;

fn run_boxed(client: Client, election: Election, shutdown: Shutdown, lead: Lead<'_>) -> BoxFuture<'_, ()> {
    Box::pin(campaign(client, election, shutdown, lead))
}

async fn campaign(client: Client, election: Election, shutdown: Shutdown, mut lead: Lead<'_>) {
    let informers = Informers::new(client.clone(), shutdown.clone());
    let scope = WatchScope::object(&election.namespace, &election.name);
    let api: Api<Lease> = Api::namespaced(client, &election.namespace);
    let now = Instant::now();
    let mut elector = Elector { api, election, lease: None, seen_at: now, renewed_at: now, write_time: Duration::ZERO };
    while !shutdown.is_triggered() {
        let acquired = {
            let mut changes = informers.get::<Lease>(scope.clone()).subscribe();
            shutdown.race(elector.acquire(&mut changes)).await
        };
        if acquired.is_none() {
            return;
        }
        tracing::info!(lease = elector.election.name, identity = elector.election.identity, "became leader");
        let term = shutdown.child();
        let mut leading = lead(term.clone());
        let end = tokio::select! {
            () = &mut leading => LeadershipEnd::Returned,
            () = elector.renew() => LeadershipEnd::Lost,
            () = shutdown.triggered() => LeadershipEnd::Stopping,
        };
        term.trigger();
        match end {
            LeadershipEnd::Lost => {
                tracing::warn!(lease = elector.election.name, "lost the lease; stopping its loops");
                leading.await;
                continue;
            }
            // The Lease is renewed while the loops stop.
            LeadershipEnd::Stopping => tokio::select! {
                () = &mut leading => {}
                () = elector.renew() => {}
            },
            LeadershipEnd::Returned => {}
        }
        elector.release().await;
        shutdown.race(sleep(elector.election.timings.retry_period)).await;
    }
}

/// Why leadership ended.
enum LeadershipEnd {
    Returned,
    Lost,
    Stopping,
}

struct Elector {
    api: Api<Lease>,
    election: Election,
    /// The Lease as last read or written, and when this process first saw it in that state.
    lease: Option<Lease>,
    seen_at: Instant,
    /// When the last successful write began. The others may count from then on, however late its answer has come.
    renewed_at: Instant,
    /// How long recent writes of the Lease took.
    write_time: Duration,
}

impl Elector {
    /// Waits until this process holds the Lease.
    async fn acquire(&mut self, changes: &mut Subscription<Lease>) {
        loop {
            match self.try_acquire().await {
                Ok(true) => return,
                Ok(false) => self.wait_until_free(changes).await,
                Err(error) => {
                    tracing::debug!(lease = self.election.name, %error, "cannot acquire the lease, retrying");
                    sleep(self.election.timings.retry_period).await;
                }
            }
        }
    }

    /// Waits until the Lease is released, deleted or expired. A renewal by the holder only restarts the timer. The next
    /// attempt reads the Lease again before it decides.
    async fn wait_until_free(&mut self, changes: &mut Subscription<Lease>) {
        loop {
            let change = tokio::select! {
                change = changes.next() => change,
                () = sleep(self.until_free()) => return,
            };
            let Some(lease) = change.and_then(|change| change.new) else { return };
            let holder = lease.spec.as_ref().and_then(|spec| spec.holder_identity.as_deref()).unwrap_or("");
            if holder.is_empty() || holder == self.election.identity {
                return;
            }
            self.observe((*lease).clone());
        }
    }

    fn stored_duration(&self) -> Duration {
        let seconds = self.lease.as_ref().and_then(|lease| lease.spec.as_ref()?.lease_duration_seconds);
        Duration::from_secs(u64::try_from(seconds.unwrap_or(0)).unwrap_or(0))
    }

    /// The time until the Lease expires.
    fn until_free(&self) -> Duration {
        let duration = self.stored_duration();
        let least = self.election.timings.retry_period / 10;
        (self.seen_at + duration).saturating_duration_since(Instant::now()).max(least)
    }

    /// Reads the Lease and takes it if it is free. Returns false if another process holds it.
    async fn try_acquire(&mut self) -> Result<bool, kube::Error> {
        let limit = self.election.timings.renew_deadline + self.election.timings.allowance(self.write_time);
        let Some(current) = timeout(limit, self.api.get_opt(&self.election.name)).await.map_err(timed_out)?? else {
            let fresh = Lease {
                metadata: ObjectMeta {
                    name: Some(self.election.name.clone()),
                    namespace: Some(self.election.namespace.clone()),
                    ..ObjectMeta::default()
                },
                spec: Some(self.spec(None)),
            };
            let begun = Instant::now();
            let created = timeout(limit, self.api.create(&PostParams::default(), &fresh)).await.map_err(timed_out)?;
            return self.taken(created, begun);
        };
        self.observe(current);
        let Some(lease) = &self.lease else { return Ok(false) };
        let holder = lease.spec.as_ref().and_then(|spec| spec.holder_identity.as_deref()).unwrap_or("");
        if !holder.is_empty() && holder != self.election.identity && !self.expired() {
            return Ok(false);
        }
        let mut wanted = lease.clone();
        wanted.spec = Some(self.spec(lease.spec.as_ref()));
        let params = PostParams::default();
        let write = self.api.replace(&self.election.name, &params, &wanted);
        let begun = Instant::now();
        let replaced = timeout(limit, write).await;
        self.write_time = begun.elapsed();
        self.taken(replaced.map_err(timed_out)?, begun)
    }

    fn expired(&self) -> bool {
        self.seen_at.elapsed() >= self.stored_duration()
    }

    /// The result of writing the Lease. After a conflict, another process holds it.
    fn taken(&mut self, outcome: Result<Lease, kube::Error>, begun: Instant) -> Result<bool, kube::Error> {
        match outcome {
            Ok(lease) => {
                self.observe(lease);
                self.renewed_at = begun;
                Ok(true)
            }
            Err(kube::Error::Api(status)) if status.code == 409 => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Saves the Lease, and restarts its timer if it has changed.
    fn observe(&mut self, lease: Lease) {
        let same =
            self.lease.as_ref().is_some_and(|old| old.metadata.uid == lease.metadata.uid && old.spec == lease.spec);
        if !same {
            self.seen_at = Instant::now();
        }
        self.lease = Some(lease);
    }

    /// The new spec of the Lease, based on the previous one.
    fn spec(&self, before: Option<&LeaseSpec>) -> LeaseSpec {
        let now = MicroTime(Timestamp::now());
        let timings = self.election.timings;
        let held = before.filter(|spec| spec.holder_identity.as_deref() == Some(&self.election.identity));
        let transitions = before.map_or(0, |spec| spec.lease_transitions.unwrap_or(0));
        LeaseSpec {
            holder_identity: Some(self.election.identity.clone()),
            lease_duration_seconds: Some(
                i32::try_from((timings.lease_duration + timings.allowance(self.write_time) * 2).as_secs())
                    .unwrap_or(i32::MAX),
            ),
            acquire_time: held.and_then(|spec| spec.acquire_time.clone()).or_else(|| Some(now.clone())),
            renew_time: Some(now),
            lease_transitions: Some(if held.is_some() || before.is_none() { transitions } else { transitions + 1 }),
            ..LeaseSpec::default()
        }
    }

    /// Renews the Lease; returns when it is lost. Renews at half of the deadline, which leaves time for retries. Every
    /// renewal is a write to disk: upstream's interval of 2 s would cause most writes of an idle cluster.
    async fn renew(&mut self) {
        let mut pause = self.until_renewal();
        loop {
            sleep(pause).await;
            let left = self.renew_deadline().saturating_sub(self.renewed_at.elapsed());
            if left.is_zero() {
                return;
            }
            let begun = Instant::now();
            match timeout(left, self.renew_once()).await {
                Ok(Ok(true)) => {
                    // One slow write, as during an election of the store, hardly delays the next takeover.
                    self.write_time = (self.write_time * 2 + begun.elapsed()) / 3;
                    pause = self.until_renewal();
                }
                Ok(Ok(false)) => return,
                Ok(Err(error)) => {
                    tracing::warn!(lease = self.election.name, %error, "cannot renew the lease");
                    pause = self.election.timings.retry_period;
                }
                Err(_) => return,
            }
        }
    }

    fn until_renewal(&self) -> Duration {
        let timings = self.election.timings;
        let calm = timings.retry_period.max(timings.renew_deadline / 2);
        until_beat(calm).min(calm.saturating_sub(self.renewed_at.elapsed()))
    }

    /// The deadline that both the stored Lease and the next one cover, since a write without an answer may happen.
    fn renew_deadline(&self) -> Duration {
        let timings = self.election.timings;
        let stored = self.stored_duration().saturating_sub(timings.lease_duration) / 2;
        timings.renew_deadline + stored.min(timings.allowance(self.write_time))
    }

    /// Renews the Lease once. Returns false if another process holds it.
    async fn renew_once(&mut self) -> Result<bool, kube::Error> {
        while let Some(mut wanted) = self.lease.clone() {
            wanted.spec = Some(self.spec(wanted.spec.as_ref()));
            let begun = Instant::now();
            match self.api.replace(&self.election.name, &PostParams::default(), &wanted).await {
                Err(kube::Error::Api(status)) if status.code == 409 || status.code == 404 => {}
                outcome => return self.taken(outcome, begun),
            }

            // Another writer changed the Lease, maybe only a label. That is no renewal: write again if this process still holds it.
            let Some(current) = self.api.get_opt(&self.election.name).await? else { break };
            let holder = current.spec.as_ref().and_then(|spec| spec.holder_identity.clone());
            self.observe(current);
            if holder.as_deref() != Some(&self.election.identity) {
                break;
            }
        }
        Ok(false)
    }

    /// Releases the Lease, so that a waiting process can take over at once.
    async fn release(&mut self) {
        let Some(mut wanted) = self.lease.take() else { return };
        let now = MicroTime(Timestamp::now());
        let before = wanted.spec.take().unwrap_or_default();
        wanted.spec = Some(LeaseSpec {
            holder_identity: Some(String::new()),
            lease_duration_seconds: Some(1),
            acquire_time: Some(now.clone()),
            renew_time: Some(now),
            lease_transitions: before.lease_transitions,
            ..LeaseSpec::default()
        });
        let params = PostParams::default();
        let write = self.api.replace(&self.election.name, &params, &wanted);
        match timeout(self.election.timings.retry_period, write).await {
            Ok(Ok(_)) => tracing::info!(lease = self.election.name, "released the lease"),
            Ok(Err(error)) => tracing::info!(lease = self.election.name, %error, "could not release the lease"),
            Err(_) => tracing::info!(lease = self.election.name, "could not release the lease in time"),
        }
    }
}

fn timed_out(_: tokio::time::error::Elapsed) -> kube::Error {
    kube::Error::Service("no answer in time".into())
}
