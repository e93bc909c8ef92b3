//! Gives the proxy the answers to ACME challenges, and tells the leader when this server has them.

use std::convert::Infallible;
use std::sync::Arc;

use acme::challenges;
use client::Informers;
use gateway_proxy::proxy::Proxy;
use k8s_openapi::api::core::v1::ConfigMap;
use tokio::sync::watch;

use crate::service_state::PortState;
use crate::writes::{RETRY, report};

/// `http` is the port at which the CA asks.
pub async fn run(
    informers: Informers,
    proxy: Arc<Proxy>,
    node: String,
    mut ports: watch::Receiver<Vec<PortState>>,
    http: u16,
) -> Result<(), Infallible> {
    let boards = informers.get::<ConfigMap>(challenges::scope());
    let mut changes = boards.subscribe();
    loop {
        let board = boards.store().list().pop().unwrap_or_default();
        proxy.set_challenge_answers(challenges::answers(&board));

        // The first Ingress opens the port. If another program has it, waiting would not help.
        let has_port = ports.borrow_and_update().iter().any(|state| state.port == http);
        let confirmed = if has_port { challenges::confirm(informers.client(), &board, &node).await } else { Ok(()) };
        let has_failed = confirmed.inspect_err(|error| report("the receipt of an ACME challenge", error)).is_err();

        tokio::select! {
            _ = changes.next() => {}
            Ok(()) = ports.changed(), if !has_port => {}
            () = tokio::time::sleep(RETRY), if has_failed => {}
        }
    }
}
