//! Fetches the certificates of Ingresses from a CA, by ACME with HTTP-01 (RFC 8555).
//!
//! The gateways say which certificates are wanted, and answer the [`challenges`]. The server with the Lease orders. It must
//! not know annotations or routes. Start reading at [`plan`] (pure: what to order when), then [`issuer`] and [`order`].

pub mod challenges;
mod history;
mod issuer;
mod order;
mod plan;
mod record;
mod requests;
pub mod secrets;
mod transport;

use std::convert::Infallible;
use std::sync::Arc;

use client::Client;
use client::election;
use component_base::Shutdown;
use futures::future::BoxFuture;
use tokio::sync::watch;

pub use crate::issuer::IssuerConfig;
pub use crate::record::RecordError;
pub use crate::requests::{
    AskerKind, AskingIngress, CertificateRequest, CertificateRequests, MissingCertificate, NAMES_MAX,
    StoredCertificate, time_text,
};

/// The name of the Lease in `kube-system`.
pub const LEASE: &str = "coracle-acme";

/// Orders and renews certificates until `shutdown`. Nobody holds the Lease while no Ingress wants one.
pub fn run(config: IssuerConfig, shutdown: Shutdown) -> BoxFuture<'static, Result<(), Infallible>> {
    Box::pin(async move {
        let mut requests = config.requests.clone();
        while wait_for(&mut requests, true, &shutdown).await {
            let campaign = shutdown.child();
            let lead = |term| issuer::lead(config.clone(), term);
            let elected = election::run(config.client.clone(), config.election.clone(), campaign.clone(), lead);
            let ended = async {
                wait_for(&mut requests, false, &campaign).await;
                campaign.trigger();
            };
            tokio::join!(elected, ended);
        }
        Ok(())
    })
}

/// Waits until some certificate is wanted, or none. Returns false if `stop` comes first.
async fn wait_for(requests: &mut watch::Receiver<Arc<CertificateRequests>>, is_wanted: bool, stop: &Shutdown) -> bool {
    let waiting = async { requests.wait_for(|all| all.wanted.is_empty() != is_wanted).await.is_ok() };
    stop.race(waiting).await == Some(true)
}

/// The hosts that lack their certificate or its renewal, for `coracle status`.
pub fn find_missing<'a>(
    client: &'a Client,
    directory: &'a str,
    requests: &'a CertificateRequests,
) -> BoxFuture<'a, Result<Vec<MissingCertificate>, RecordError>> {
    Box::pin(async move {
        let history = record::read(client, directory).await?.history;
        let now = jiff::Timestamp::now().as_second();

        let mut missing = requests.refused.clone();
        missing
            .extend(plan::find_delays(&requests.wanted, &history, now).iter().flat_map(plan::HostDelay::of_ingresses));
        Ok(missing)
    })
}
