//! What request handlers and background tasks share: the configuration, the server's state, and the context of a request.

mod config;
mod context;
mod feeds;
pub mod joining;
pub mod metrics;
mod readiness;
pub mod snapshots;

use std::sync::Arc;

use component_base::Shutdown;
use fairness::Fairness;
use model::Catalogue;

use crate::catalogue::aggregation::Aggregation;
use crate::catalogue::definitions::Definitions;
use crate::catalogue::{discovery, openapi};
use crate::lanes;
use crate::outbound::usage::Collector;
use crate::outbound::{Conversion, KubeletDialer, Outbound};
use feeds::Feeds;
use metrics::Metrics;
use readiness::Readiness;

pub use config::{ClientAuthorities, Component, Config};
pub use context::{Context, META, attributes_of, method_not_allowed};

/// A running server.
pub struct State {
    pub config: Config,
    pub metrics: Metrics,
    pub fairness: Arc<Fairness>,
    pub lanes: lanes::Lanes,
    pub kubelets: KubeletDialer,
    pub definitions: Definitions,
    pub aggregation: Aggregation,
    pub usage: Collector,
    discovery: discovery::Discovery,
    openapi: openapi::Custom,
    /// The data of the authorizers.
    pub feeds: Feeds,
    pub readiness: Readiness,
    /// Ends watches and other long responses.
    pub shutdown: Shutdown,
}

impl State {
    pub fn new(config: Config, shutdown: Shutdown) -> Self {
        let outbound = || Outbound::new(config.registry.clone(), config.kubelet_tls.clone(), config.on_pod_network);
        Self {
            metrics: Metrics::new(),
            fairness: Arc::default(),
            lanes: lanes::Lanes::default(),
            kubelets: KubeletDialer::new(config.kubelet_tls.clone()),
            definitions: Definitions::new(Arc::new(Conversion::new(outbound()))),
            aggregation: Aggregation::new(outbound()),
            usage: Collector::default(),
            discovery: discovery::Discovery::default(),
            openapi: openapi::Custom::default(),
            feeds: Feeds::new(),
            readiness: Readiness::new(&shutdown),
            config,
            shutdown,
        }
    }

    /// All kinds that this server serves now.
    pub fn catalogue(&self) -> Arc<Catalogue> {
        self.definitions.catalogue(&self.config.registry)
    }

    /// The discovery documents of this server's own kinds.
    pub fn discovery(&self) -> Arc<discovery::Documents> {
        self.discovery.of(self.catalogue())
    }

    /// The OpenAPI documents of custom kinds, merged with those of aggregated servers.
    pub fn openapi(&self) -> Arc<openapi::Documents> {
        self.openapi.of(self.catalogue(), &self.definitions, self.aggregation.documents())
    }
}
