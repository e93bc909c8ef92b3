//! The certificate that a node's kubelet presents. The cluster signs it only after the node has registered its
//! addresses.

use std::net::IpAddr;
use std::time::Duration;

use client::{Client, Informers, WatchScope};
use component_base::Shutdown;
use component_base::backoff::Backoff;
use component_base::task::supervise;
use k8s_openapi::api::core::v1::Node;
use pki::{Roots, TlsIdentity};
use tokio::sync::watch;

use crate::credentials::{NodeCredentials, ServerTime};
use crate::error::Error;
use crate::node_certificate::{NodeCertificate, until_renewal};

/// The pause after an attempt to renew, unless the servers have accepted the node anew.
const PAUSE: Duration = Duration::from_secs(10);
/// The longest pause between two questions whether another machine still has an address of this node.
const SHARED_ADDRESS_PAUSE_MAX: Duration = Duration::from_secs(600);

/// Returns an identity at once and replaces its certificate until shutdown. Until the cluster has signed the first one,
/// it is a certificate that nobody trusts.
pub fn keep(
    certificate: NodeCertificate,
    credentials: &NodeCredentials,
    client: Client,
    shutdown: &Shutdown,
) -> Result<TlsIdentity, Error> {
    let first = match certificate.load()? {
        Some(leaf) => leaf,
        None => pki::CertificateAuthority::generate("coracle-not-signed-yet")?.issue_server(
            &certificate.node,
            &[],
            &certificate.sans,
        )?,
    };
    let identity = TlsIdentity::new(&first)?;
    let renewal = ServingCertRenewal {
        certificate,
        identity: identity.clone(),
        authorities: credentials.admission.cluster.roots(),
        accepted: credentials.accepted.subscribe(),
        client,
    };
    supervise("serving certificate", shutdown, move || renewal.clone().run());
    Ok(identity)
}

#[derive(Clone)]
struct ServingCertRenewal {
    certificate: NodeCertificate,
    identity: TlsIdentity,
    authorities: Roots,
    /// Changes after each jump of the clock, among other times.
    accepted: watch::Receiver<Option<ServerTime>>,
    client: Client,
}

impl ServingCertRenewal {
    /// Whether the present certificate lacks one of the addresses.
    fn lacks(&self, addresses: &[IpAddr]) -> bool {
        let present = self.identity.certificate().and_then(|certificate| pki::sans_of(&certificate).ok());
        present.is_some_and(|sans| addresses.iter().any(|address| !sans.ips.contains(address)))
    }

    async fn run(mut self) -> Result<(), Error> {
        let mut shared = Backoff::new(PAUSE, SHARED_ADDRESS_PAUSE_MAX);
        loop {
            let accepted = *self.accepted.borrow_and_update();
            let mut wait =
                accepted.map_or(Duration::MAX, |time| until_renewal(&self.identity, &self.authorities, time.now()));
            if self.lacks(&self.certificate.sans.ips) {
                let is_free =
                    self.certificate.grantable_sans(&self.client).await.is_ok_and(|sans| self.lacks(&sans.ips));
                wait = if is_free { Duration::ZERO } else { wait.min(shared.next_delay()) };
            }
            if wait.is_zero() {
                wait_for_addresses(&self.certificate, &self.client).await?;
                let renewed = self.certificate.renew(&self.client, &self.identity).await;
                crate::credentials::NOT_RENEWED.follow(
                    "kubelet",
                    "it cannot renew its kubelet's certificate",
                    &renewed,
                );
                if let Err(error) = renewed
                    && client::should_log("serving certificate")
                {
                    tracing::warn!(error = error.to_string(), "cannot renew the kubelet's certificate, retrying");
                }
                wait = PAUSE;
            }
            if let Ok(Err(_)) = tokio::time::timeout(wait, self.accepted.changed()).await {
                // The agent is stopping.
                return Ok(());
            }
        }
    }
}

/// Waits until the Node has the addresses of the certificate.
async fn wait_for_addresses(certificate: &NodeCertificate, client: &Client) -> Result<(), Error> {
    let stop = Shutdown::new();
    let _stop = stop.token().drop_guard();
    let informers = Informers::new(client.clone(), stop);
    let mut changes = informers.get::<Node>(WatchScope::object("", &certificate.node)).subscribe();
    let own: Vec<String> = certificate.sans.ips.iter().map(ToString::to_string).collect();
    while let Some(change) = changes.next().await {
        let addresses = change.new.as_ref().and_then(|node| node.status.as_ref()?.addresses.as_ref());
        if addresses.is_some_and(|known| own.iter().all(|own| known.iter().any(|address| address.address == *own))) {
            return Ok(());
        }
    }
    Err(Error::NodeWatch)
}
