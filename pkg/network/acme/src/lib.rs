//! Fetches the certificates of Ingresses from a CA, by ACME with HTTP-01 (RFC 8555).
//!
//! The gateways say which certificates are wanted, and answer the [`challenges`]. The server with the Lease orders. It must
//! not know annotations or routes. Start reading at [`records`] and [`plan`] (pure: what to order or copy when), then
//! [`issuer`] and [`order`].

mod account;
mod cause;
pub mod challenges;
mod chores;
mod delays;
mod events;
mod history;
mod issuer;
mod order;
mod order_error;
mod plan;
mod probes;
mod record_secrets;
mod records;
mod renewal_info;
mod requests;
pub mod secrets;
mod supply;
#[cfg(test)]
mod tests;
mod transport;

use std::convert::Infallible;
use std::sync::Arc;

use client::Client;
use client::election;
use component_base::Shutdown;
use futures::future::BoxFuture;
use tokio::sync::watch;

pub use crate::account::RecordError;
pub use crate::issuer::IssuerConfig;
pub use crate::record_secrets::{find_holders, record_scope};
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
        let history = account::read(client, directory).await?.history;
        let records = record_secrets::RecordSecrets::read(client).await?.records(directory);
        let now = jiff::Timestamp::now().as_second();

        let mut missing = requests.refused.clone();
        let delays = delays::find_delays(&requests.wanted, &records, &history, now);
        missing.extend(delays.iter().flat_map(delays::HostDelay::of_ingresses));
        Ok(missing)
    })
}
