//! What request handlers and background tasks share: the configuration, the server's state, and the context of a request.

mod config;
mod context;
mod feeds;
pub mod joining;
pub mod metrics;
pub mod object_counts;
mod readiness;
pub mod snapshots;

use std::sync::Arc;

use component_base::Shutdown;
use fairness::FlowController;
use model::ResourceCatalogue;

use crate::catalogue::aggregation::AggregatedApis;
use crate::catalogue::definitions::CrdCache;
use crate::catalogue::{discovery, openapi};
use crate::lanes;
use crate::memory::MemoryGate;
use crate::outbound::usage::UsageCollector;
use crate::outbound::{ConversionWebhookClient, OutboundClient};
use feeds::AuthorizerFeeds;
use metrics::RequestMetrics;
use readiness::Readiness;

pub use config::{ClientAuthorities, Config, MetricsComponent};
pub use context::{META, RequestContext, attributes_of, method_not_allowed};

/// A running server.
pub struct ServerState {
    pub config: Config,
    pub metrics: RequestMetrics,
    pub fairness: Arc<FlowController>,
    pub lanes: lanes::RequestLanes,
    pub memory: MemoryGate,
    pub definitions: CrdCache,
    pub aggregation: AggregatedApis,
    pub usage: UsageCollector,
    discovery: discovery::DiscoveryCache,
    openapi: openapi::OpenApiCache,
    /// The data of the authorizers.
    pub feeds: AuthorizerFeeds,
    pub readiness: Readiness,
    /// Ends watches and other long responses.
    pub shutdown: Shutdown,
}

impl ServerState {
    pub fn new(config: Config, shutdown: Shutdown) -> Self {
        let outbound = || OutboundClient::new(config.registry.clone(), config.kubelets.clone(), config.on_pod_network);
        Self {
            metrics: RequestMetrics::new(),
            fairness: Arc::default(),
            lanes: lanes::RequestLanes::default(),
            memory: MemoryGate::new(config.memory.clone()),
            definitions: CrdCache::new(Arc::new(ConversionWebhookClient::new(outbound()))),
            aggregation: AggregatedApis::new(outbound()),
            usage: UsageCollector::default(),
            discovery: discovery::DiscoveryCache::default(),
            openapi: openapi::OpenApiCache::default(),
            feeds: AuthorizerFeeds::new(),
            readiness: Readiness::new(&shutdown),
            config,
            shutdown,
        }
    }

    /// All kinds that this server serves now.
    pub fn catalogue(&self) -> Arc<ResourceCatalogue> {
        self.definitions.catalogue(&self.config.registry)
    }

    /// The discovery documents of this server's own kinds.
    pub fn discovery(&self) -> Arc<discovery::DiscoveryDocuments> {
        self.discovery.of(self.catalogue(), self.aggregation.remotes())
    }

    /// The OpenAPI documents of custom kinds, merged with those of aggregated servers.
    pub fn openapi(&self) -> Arc<openapi::OpenApiDocuments> {
        self.openapi.of(self.catalogue(), &self.definitions, self.aggregation.documents())
    }
}
