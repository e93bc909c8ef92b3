//! API priority and fairness (KEP-1040): requests belong to flows, flows to priority levels, and each level has a
//! number of seats, so that no client can starve the others. Follows `k8s.io/apiserver/pkg/util/flowcontrol`.
//! See <https://kubernetes.io/docs/concepts/cluster-administration/flow-control/>.
//!
//! FlowSchemas and PriorityLevelConfigurations are compiled into one index that requests read without a lock. A request
//! that finds a free seat costs one short lock; others wait in the queues of their level. Levels, schemas, queues and
//! widths are upstream's; only lending is simpler, see `seats`.
//!
//! It must not know HTTP or the store: callers describe their requests and pass in the configuration. Start reading at
//! [`FlowController::enter`], then `seats` and `queues`.

#![cfg_attr(test, allow(clippy::disallowed_methods))]

pub mod defaults;
mod levels;
mod metrics;
mod queues;
mod schema;
mod seats;

#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use auth::RequestAttributes;
use bytes::Bytes;
use parking_lot::Mutex;
use serde_json::Value;
use tokio::sync::oneshot;

use levels::{LevelSpec, TOTAL_SEATS, share_out};
use metrics::FlowMetrics;
use schema::SchemaSpec;
use seats::{HeldSeats, LevelId, SeatAllocator, SeatOutcome, Woken};

pub use seats::RejectionReason;

/// Levels, flows and running requests, shared by all requests of a server.
pub struct FlowController {
    index: ArcSwap<FlowSchemaIndex>,
    seats: Mutex<SeatAllocator>,
    total: u32,
}

/// The schemas, in matching order.
struct FlowSchemaIndex {
    flows: Vec<Arc<SchemaWithLevel>>,
    levels: Vec<(Arc<str>, LevelId)>,
}

/// A schema with its level.
pub struct SchemaWithLevel {
    schema: SchemaSpec,
    level: LevelId,
    width_max: u32,
    /// The UID of the FlowSchema. Cheap to clone, like that of the level: each response names both.
    pub schema_uid: Bytes,
    pub level_uid: Bytes,
    metrics: FlowMetrics,
}

/// The right to run a request. Dropping it releases the seats.
pub struct RequestTicket {
    fairness: Arc<FlowController>,
    flow: Arc<SchemaWithLevel>,
    seat: HeldSeats,
    since: Instant,
}

impl Default for FlowController {
    /// Starts with the default levels and schemas, until the stored ones are loaded.
    fn default() -> Self {
        Self::new(&defaults::levels(), &defaults::schemas(), TOTAL_SEATS)
    }
}

impl FlowController {
    fn new(levels: &[Value], schemas: &[Value], total: u32) -> Self {
        let index = ArcSwap::from_pointee(FlowSchemaIndex { flows: Vec::new(), levels: Vec::new() });
        let fairness = Self { index, seats: Mutex::default(), total };
        fairness.configure(levels, schemas);
        fairness
    }

    /// Replaces the configuration. Missing mandatory levels and schemas get their defaults. Running and waiting
    /// requests are not affected.
    pub fn configure(&self, levels: &[Value], schemas: &[Value]) {
        let level_defaults = defaults::levels();
        let schema_defaults = defaults::schemas();
        let levels: Vec<LevelSpec> = with_mandatory(levels, &level_defaults).into_iter().map(LevelSpec::of).collect();
        let mut specs: Vec<SchemaSpec> =
            with_mandatory(schemas, &schema_defaults).into_iter().map(SchemaSpec::of).collect();
        // The catch-all schema comes last.
        specs.sort_by(|a, b| (a.precedence, &a.name).cmp(&(b.precedence, &b.name)));
        let limits = share_out(&levels, self.total);
        let wanted: Vec<_> = levels.iter().map(|level| level.name.clone()).zip(limits).collect();
        let mut seats = self.seats.lock();
        let (ids, woken) = seats.configure(&wanted);
        let flow = |schema: SchemaSpec| {
            let at = levels.iter().position(|level| *level.name == *schema.level)?;
            Some(Arc::new(SchemaWithLevel::new(schema, &levels[at], ids[at], levels[at].width_max(&wanted[at].1))))
        };
        let flows = specs.into_iter().filter_map(flow).collect();
        let places = wanted.iter().map(|(name, _)| name.clone()).zip(ids.iter().copied()).collect();
        // Replaced while the table is locked, so that a request whose level is gone finds the new index.
        let before = self.index.swap(Arc::new(FlowSchemaIndex { flows, levels: places }));
        drop(seats);
        wake(woken);
        wanted.iter().for_each(|(name, limits)| metrics::configured(name, limits));
        let gone = before.levels.iter().filter(|(name, _)| !wanted.iter().any(|(there, _)| there == name));
        gone.for_each(|(name, _)| metrics::removed(name));
    }

    fn classify(&self, request: &RequestAttributes<'_>) -> Option<Arc<SchemaWithLevel>> {
        let index = self.index.load();
        let found = index.flows.iter().find(|flow| flow.schema.matches(request));
        // A user without groups matches no schema and belongs to the catch-all one too.
        found.or_else(|| index.flows.iter().find(|flow| flow.schema.name == "catch-all")).cloned()
    }

    /// Waits for a seat, at most for `wait_max`. Without it the request is queued regardless of the queue's length and
    /// never refused: for callers in this process, which limit themselves. `width` is the number of seats.
    pub async fn enter(
        self: &Arc<Self>,
        request: &RequestAttributes<'_>,
        wait_max: Option<Duration>,
        width: u32,
    ) -> (Option<Arc<SchemaWithLevel>>, Result<Option<RequestTicket>, RejectionReason>) {
        loop {
            let Some(flow) = self.classify(request) else { return (None, Ok(None)) };
            let hash = flow.schema.flow(request);
            let width = width.clamp(1, flow.width_max);
            let entry = self.seats.lock().enter(flow.level, hash, width, wait_max.is_none());
            let outcome = match entry {
                SeatOutcome::Stale => continue,
                SeatOutcome::Runs(seat) => Ok(RequestTicket::new(self.clone(), flow.clone(), seat, Duration::ZERO)),
                SeatOutcome::Refused(reason) => {
                    flow.metrics.refused(reason, Duration::ZERO);
                    Err(reason)
                }
                SeatOutcome::Waits { seat, id, woken, length } => {
                    flow.metrics.queued(seat.width, length);
                    let place = QueuedRequest {
                        fairness: self.clone(),
                        flow: flow.clone(),
                        seat,
                        id,
                        since: Instant::now(),
                        left: false,
                    };
                    place.wait(woken, wait_max).await
                }
            };
            return (Some(flow), outcome.map(Some));
        }
    }

    /// Updates the metrics that do not change with each request.
    pub fn observe(&self) {
        let index = self.index.load();
        for (name, id) in &index.levels {
            if let Some(usage) = self.seats.lock().usage(*id) {
                metrics::observed(name, usage);
            }
        }
    }
}

impl SchemaWithLevel {
    fn new(schema: SchemaSpec, level: &LevelSpec, id: LevelId, width_max: u32) -> Self {
        Self {
            level: id,
            width_max,
            schema_uid: schema.uid.clone().into(),
            level_uid: level.uid.clone().into(),
            metrics: FlowMetrics::new(&level.name, &schema.name),
            schema,
        }
    }

    #[cfg(test)]
    fn name(&self) -> &str {
        &self.schema.name
    }
}

/// Adds missing mandatory objects of `defaults` to `stored`.
fn with_mandatory<'a>(stored: &'a [Value], defaults: &'a [Value]) -> Vec<&'a Value> {
    use apimachinery::meta::ObjectExt as _;
    let missing = defaults.iter().filter(|default| {
        defaults::MANDATORY.contains(&default.name()) && !stored.iter().any(|there| there.name() == default.name())
    });
    stored.iter().chain(missing).collect()
}

fn wake(woken: Woken) {
    for waiter in woken {
        // If the waiter has gone, it returns the seat itself.
        let _ = waiter.send(());
    }
}

impl RequestTicket {
    fn new(fairness: Arc<FlowController>, flow: Arc<SchemaWithLevel>, seat: HeldSeats, waited: Duration) -> Self {
        flow.metrics.started(seat.width, waited);
        Self { fairness, flow, seat, since: Instant::now() }
    }
}

impl Drop for RequestTicket {
    fn drop(&mut self) {
        let took = self.since.elapsed();
        let woken = self.fairness.seats.lock().leave(self.seat, took);
        wake(woken);
        self.flow.metrics.ended(self.seat.width, took);
    }
}

/// A place in a queue. Dropping it leaves the queue.
struct QueuedRequest {
    fairness: Arc<FlowController>,
    flow: Arc<SchemaWithLevel>,
    seat: HeldSeats,
    id: u64,
    since: Instant,
    left: bool,
}

impl QueuedRequest {
    async fn wait(
        mut self,
        woken: oneshot::Receiver<()>,
        limit: Option<Duration>,
    ) -> Result<RequestTicket, RejectionReason> {
        match limit {
            Some(limit) => drop(tokio::time::timeout(limit, woken).await),
            None => drop(woken.await),
        }
        // The table decides whether the seat was assigned, regardless of what ended the wait.
        self.leave(RejectionReason::TimeOut).ok_or(RejectionReason::TimeOut)
    }

    /// Leaves the queue. Returns a ticket if a seat was assigned; otherwise counts `reason`.
    fn leave(&mut self, reason: RejectionReason) -> Option<RequestTicket> {
        self.left = true;
        let waited = self.since.elapsed();
        let (withdrawn, woken) = self.fairness.seats.lock().withdraw(self.seat, self.id);
        wake(woken);
        self.flow.metrics.left_queue(self.seat.width);
        if withdrawn {
            self.flow.metrics.refused(reason, waited);
            return None;
        }
        Some(RequestTicket::new(self.fairness.clone(), self.flow.clone(), self.seat, waited))
    }
}

impl Drop for QueuedRequest {
    fn drop(&mut self) {
        if !self.left {
            // Dropping the ticket returns a seat that was assigned in the meantime.
            drop(self.leave(RejectionReason::Cancelled));
        }
    }
}
