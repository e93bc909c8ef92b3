//! Assigns waiting pods to nodes. Follows `k8s.io/kubernetes/pkg/scheduler`.
//!
//! The core is pure: [`queue`] selects the next pod, [`cluster`] is the view of nodes and pods, [`cycle`] finds a node
//! with the help of [`framework`] plugins, and [`preemption`] makes room. [`run`] feeds them from informers and writes
//! the bindings. The crate must not know the API server or the other loops. Start reading at [`cycle`].

#![cfg_attr(test, allow(clippy::disallowed_methods))]

mod claims;
pub mod cluster;
mod counts;
pub mod cycle;
pub mod driver;
mod equivalence_cache;
pub mod events;
mod extenders;
pub mod framework;
mod groups;
mod metadata;
mod metrics;
mod nominations;
pub mod plugins;
pub mod preemption;
pub mod profile;
pub mod queue;
mod rate;
mod replaced_pods;
pub mod resources;
pub mod selector;
pub mod terms;
pub mod topology;
pub mod types;
mod writer;

use std::sync::Arc;

use client::Client;
use client::election::{self, Election, ElectionTimings};
use component_base::Shutdown;
use futures::future::BoxFuture;
pub use scheduler_config::{self as configuration, Configuration};

#[derive(Clone)]
pub struct Config {
    /// Acts as `system:kube-scheduler`.
    pub client: Client,
    /// Identifies this process in the Lease, e.g. `<host>_<uuid>`.
    pub identity: String,
    /// Used unless the configuration has its own.
    pub timings: ElectionTimings,
    pub configuration: Arc<Configuration>,
}

/// Schedules while this process holds the Lease, until shutdown.
pub fn run(config: Config, shutdown: Shutdown) -> BoxFuture<'static, ()> {
    Box::pin(lead(config, shutdown))
}

async fn lead(config: Config, shutdown: Shutdown) {
    let configuration = config.configuration;
    let client = match configuration.client_connection.rate_limit {
        Some(limit) => rate::limited(config.client, limit),
        None => config.client,
    };
    let lease = &configuration.leader_election;
    if !lease.elects {
        return driver::run(client, &configuration, shutdown).await;
    }
    let election = Election {
        namespace: lease.namespace.clone(),
        timings: lease.timings.unwrap_or(config.timings),
        ..Election::new(&lease.name, &config.identity, config.timings)
    };
    let schedule = {
        let client = client.clone();
        let configuration = configuration.clone();
        move |term| {
            let client = client.clone();
            let configuration = configuration.clone();
            async move { driver::run(client, &configuration, term).await }
        }
    };
    election::run(client, election, shutdown, schedule).await;
}
