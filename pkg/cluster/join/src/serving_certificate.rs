//! The certificate that a node's kubelet presents. The cluster signs it only after the node has registered its
//! addresses.

use client::{Client, Informers, Scope};
use component_base::Shutdown;
use component_base::task::supervise;
use k8s_openapi::api::core::v1::Node;
use pki::{Identity, Leaf};

use crate::error::Error;
use crate::node_certificate::NodeCertificate;

/// Returns an identity at once and replaces its certificate until shutdown. Until the cluster has signed the first one,
/// it is a certificate that nobody trusts.
pub fn keep(certificate: NodeCertificate, client: Client, shutdown: &Shutdown) -> Result<Identity, Error> {
    let first = match certificate.load()? {
        Some(leaf) => leaf,
        None => pki::Authority::generate("coracle-not-signed-yet")?.issue_server(
            &certificate.node,
            &[],
            &certificate.sans,
        )?,
    };
    let identity = Identity::new(&first)?;
    let (own, stop) = (identity.clone(), shutdown.clone());
    supervise("serving certificate", shutdown, move || {
        let (certificate, client, own, stop) = (certificate.clone(), client.clone(), own.clone(), stop.clone());
        async move {
            let leaf = match certificate.load()? {
                Some(leaf) => leaf,
                None => match stop.race(request_first(&certificate, &client, &stop)).await {
                    Some(leaf) => leaf?,
                    None => return Ok(()),
                },
            };
            own.replace(&leaf)?;
            certificate.renew(client, leaf, move |leaf| Ok(own.replace(leaf)?), stop).await
        }
    });
    Ok(identity)
}

/// Waits until the Node has the addresses of the certificate, then requests it.
async fn request_first(certificate: &NodeCertificate, client: &Client, stop: &Shutdown) -> Result<Leaf, Error> {
    let informers = Informers::new(client.clone(), stop.clone());
    let mut changes = informers.get::<Node>(Scope::object("", &certificate.node)).subscribe();
    let own: Vec<String> = certificate.sans.ips.iter().map(ToString::to_string).collect();
    while let Some(change) = changes.next().await {
        let addresses = change.new.as_ref().and_then(|node| node.status.as_ref()?.addresses.as_ref());
        if addresses.is_some_and(|known| own.iter().all(|own| known.iter().any(|address| address.address == *own))) {
            return certificate.request(client).await;
        }
    }
    Err(Error::NodeWatch)
}
