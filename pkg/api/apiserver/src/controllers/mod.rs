//! Objects that the server itself maintains: written at startup, then watched and corrected until shutdown.
//!
//! [`bootstrap`] writes the objects of a new cluster, and [`restore`] recreates them after a deletion. The other tasks
//! each follow one thing: the addresses of all servers, the authorizers' data, priority levels, definitions, and
//! APIServices.

mod api_services;
mod availability;
mod availability_check;
mod bootstrap;
mod definitions;
mod endpoints;
mod flow_control;
pub mod quorum;
mod restore;
mod writer;

use std::sync::Arc;

use apimachinery::ApiResult;
use component_base::task::supervise;

use crate::state::{ServerState, metrics};

pub use endpoints::SELECTOR;
pub use writer::LoopbackWriter;

/// Writes the bootstrap objects, loads the authorizers and starts all tasks. The server is ready when this returns.
pub async fn start(server: &Arc<ServerState>) -> ApiResult<()> {
    futures::try_join!(bootstrap::write(server), flow_control::write(server))?;
    flow_control::start(server);
    server.feeds.apply(&server.config)?;
    restore::start(server);
    let run = |name, task: fn(Arc<ServerState>) -> futures::future::BoxFuture<'static, ApiResult<()>>| {
        let state = server.clone();
        supervise(name, &server.shutdown, move || task(state.clone()));
    };
    run("authorizer-feed", |server| Box::pin(async move { server.feeds.follow(&server.config).await }));
    run("aggregation", |server| Box::pin(availability::run(server)));
    run("custom-groups", |server| Box::pin(api_services::run(server)));
    run("definitions", |server| Box::pin(definitions::run(server)));
    run("endpoints", |server| Box::pin(endpoints::run(server)));
    run("event-expiry", |server| Box::pin(async move { server.config.registry.expire_events().await }));
    run("node-ports", |server| Box::pin(async move { server.config.registry.keep_node_ports().await }));
    run("request-metrics", |server| Box::pin(forget_metrics_of_deleted_kinds(server)));
    leave_endpoints_at_shutdown(server.clone());
    let registry = server.config.registry.clone();
    let shutdown = server.shutdown.clone();
    server.shutdown.spawn(async move { registry.keep_service_addresses(shutdown).await });
    Ok(())
}

async fn forget_metrics_of_deleted_kinds(server: Arc<ServerState>) -> ApiResult<()> {
    let mut kinds = server.config.registry.kinds();
    while kinds.changed().await.is_ok() {
        metrics::forget_unserved(&server.catalogue());
    }
    Ok(())
}

fn leave_endpoints_at_shutdown(server: Arc<ServerState>) {
    server.shutdown.clone().spawn(async move {
        server.shutdown.triggered().await;
        if let Err(error) = endpoints::leave(&server).await {
            tracing::info!(error = error.message(), "cannot remove this server from the endpoints");
        }
    });
}
