//! An agent follows when the servers replace certificates or CAs: see [`KEYS_WANTED`].

use std::sync::Arc;
use std::time::Duration;

use admin_api::paths::CONFIG_PATH;
use client::{Api, Client, Informers, WatchScope, raw};
use component_base::Shutdown;
use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::Node;
use kube::api::{Patch, PatchParams};
use pki::TlsIdentity;
use serde_json::json;

use crate::admission::NodeAdmission;
use crate::credentials::NodeCredentials;
use crate::error::Error;
use crate::node_certificate::NodeCertificate;
use crate::protocol::{ClusterInfoResponse, KEYS_KNOWN, KEYS_WANTED};

const RETRY_PAUSE: Duration = Duration::from_secs(2);

#[derive(Clone)]
pub struct NewKeys {
    pub client: Client,
    pub credentials: Arc<NodeCredentials>,
    /// The kubelet's certificate, with the identity that presents it.
    pub serving: (NodeCertificate, TlsIdentity),
}

impl NewKeys {
    pub fn follow(self, shutdown: Shutdown) -> BoxFuture<'static, Result<(), Error>> {
        Box::pin(async move {
            let name = &self.serving.0.node;
            let nodes = Informers::new(self.client.clone(), shutdown).get::<Node>(WatchScope::object("", name));
            let mut changes = nodes.subscribe();
            // The informer shows the own annotation only a moment after it was written.
            let mut followed = None;
            while changes.next().await.is_some() {
                let Some(node) = nodes.store().get("", name) else { continue };
                let annotation = |key: &str| node.metadata.annotations.as_ref()?.get(key).cloned();
                let Some(wanted) =
                    annotation(KEYS_WANTED).filter(|wanted| annotation(KEYS_KNOWN).as_ref() != Some(wanted))
                else {
                    followed = None;
                    continue;
                };
                while followed.as_ref() != Some(&wanted)
                    && let Err(error) = self.renew(&wanted).await
                {
                    if client::should_log("following the keys") {
                        tracing::warn!(error = error.to_string(), "cannot follow the new keys of the cluster yet");
                    }
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
                followed = Some(wanted);
            }
            Ok(())
        })
    }

    async fn renew(&self, generation: &str) -> Result<(), Error> {
        let NodeCredentials { admission: NodeAdmission { cluster, directory, certificate, .. }, own, updating, .. } =
            &*self.credentials;
        let _updating = updating.lock().await;
        let text = raw::get(&self.client, CONFIG_PATH).await?;
        let response: ClusterInfoResponse =
            apimachinery::json::from_str(&text).map_err(|cause| Error::Response { path: CONFIG_PATH, cause })?;
        directory.save(&response)?;
        self.credentials.admission.note_held_token();
        let info = &response.cluster;
        self.credentials.trust(info)?;
        let serving = (&self.serving.0, &self.serving.1, &info.server_ca);
        for (certificate, identity, authorities) in [(certificate, own, &info.client_ca), serving] {
            let leaf = certificate.request(&self.client).await?;
            // The controller that signs learns of a new CA a moment after its server.
            if !pki::inspect::is_signed_by(&leaf.cert, &pki::tls::certs_from_pem(authorities.as_bytes())?[0]) {
                return Err(Error::IssuedCertificate);
            }
            identity.replace(&leaf)?;
        }
        // Open connections keep the old certificate until they close.
        cluster.servers().reconnect();
        let patch = Patch::Merge(json!({ "metadata": { "annotations": { KEYS_KNOWN: generation } } }));
        Api::<Node>::all(self.client.clone()).patch(&certificate.node, &PatchParams::default(), &patch).await?;
        tracing::info!(generation, "this node follows the new keys of the cluster");
        Ok(())
    }
}
