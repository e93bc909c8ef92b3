//! How long control loops hold their Leases: briefly if another server can take over, longer on a single server.
//!
//! Every renewal is a write to disk, which a single server can do without. When another server joins, the loops restart
//! with the short timings, after they have released their Leases.

use std::time::Duration;

use component_base::Shutdown;
use k8s_openapi::api::coordination::v1::Lease;
use kube::Client;
use tokio::task::JoinHandle;

use super::ElectionTimings;
use crate::cached::WatchScope;
use crate::informer::Informers;

impl ElectionTimings {
    /// For the only server. Nobody waits for its Leases: after a crash it knows them by its saved identity.
    pub const ALONE: Self = Self {
        lease_duration: Duration::from_secs(50),
        renew_deadline: Duration::from_secs(40),
        retry_period: Duration::from_secs(2),
    };

    /// For a server among several. Another server's loops take over from a dead one within five seconds; they must see
    /// the Lease unchanged for its whole duration first.
    pub const AMONG_SEVERAL: Self = Self {
        lease_duration: Duration::from_secs(4),
        renew_deadline: Duration::from_secs(3),
        retry_period: Duration::from_millis(500),
    };
}

/// Runs the loops that `start` returns until shutdown: with rare renewals on a single server, with short Leases as
/// soon as there are others. `server_leases` selects the Leases of API servers in `kube-system`; a single server writes
/// none.
pub fn run_loops<F>(client: Client, has_others: bool, server_leases: &'static str, shutdown: &Shutdown, start: F)
where
    F: Fn(ElectionTimings, &Shutdown) -> Vec<JoinHandle<()>> + Send + 'static,
{
    if has_others {
        start(ElectionTimings::AMONG_SEVERAL, shutdown);
        return;
    }
    let stop = shutdown.clone();
    shutdown.spawn(async move {
        let alone = stop.child();
        let tasks = start(ElectionTimings::ALONE, &alone);
        if stop.race(another_server(client, server_leases, &stop)).await.is_none() {
            return;
        }
        tracing::info!("another server joined; restarting control loops with short Leases");
        alone.trigger();
        futures::future::join_all(tasks).await;
        start(ElectionTimings::AMONG_SEVERAL, &stop);
    });
}

/// Waits for the Lease of an API server.
async fn another_server(client: Client, server_leases: &str, shutdown: &Shutdown) {
    let informers = Informers::new(client, shutdown.clone());
    let leases = informers.get::<Lease>(WatchScope::namespace("kube-system").labels(server_leases));
    let mut changes = leases.subscribe();
    while let Some(change) = changes.next().await {
        if change.new.is_some() {
            return;
        }
    }
    std::future::pending().await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_slow_writes_lengthen_a_lease() {
        let allowance = |millis| ElectionTimings::AMONG_SEVERAL.allowance(Duration::from_millis(millis)).as_secs();
        assert_eq!([5, 300, 800, 60_000].map(allowance), [0, 0, 3, 10]);
    }

    #[test]
    fn a_leader_stops_before_others_take_over() {
        let several = ElectionTimings::AMONG_SEVERAL;
        for timings in [several, ElectionTimings::ALONE, ElectionTimings::default()] {
            assert!(timings.renew_deadline < timings.lease_duration);
            assert!(timings.retry_period * 2 < timings.renew_deadline);
        }
        assert!(several.lease_duration + several.retry_period < Duration::from_secs(5));
        assert_eq!(several.lease_duration.subsec_nanos(), 0, "Leases have whole seconds");
    }
}
