//! Certificates that a server issues to its own components and renews while they run.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use component_base::{Shutdown, clock};
use rustls::pki_types::CertificateDer;

use crate::authority::{Leaf, Sans};
use crate::directory::WantedCertificate;
use crate::error::Error;
use crate::key_set::CaRole;
use crate::store::{Pki, PkiOptions};
use crate::tls::TlsIdentity;
use crate::usage::CertificateUsage;

const CHECK_INTERVAL: Duration = Duration::from_secs(24 * 60 * 60);
const RETRY_PAUSE: Duration = Duration::from_secs(60);

/// A certificate by its purpose, with what it is issued for.
#[derive(Clone, Debug)]
enum CertificatePurpose {
    /// Servers present it to each other, under this name.
    Peer { name: &'static str },
    /// The API server presents it to kubelets.
    KubeletClient,
    /// The API server presents it to aggregated API servers, which then trust its headers.
    RequestHeaderClient,
    /// The kubelet of this machine presents it.
    KubeletServing { node: String },
    /// Other processes of this machine's node present it to the servers.
    NodeClient { node: String },
}

impl CertificatePurpose {
    /// Loads the certificate from disk, or issues a new one if that expires soon. Returns it with its chain.
    fn leaf(&self, pki: &Pki, names: &ServerNames) -> Result<(Leaf, Vec<CertificateDer<'static>>), Error> {
        let client = WantedCertificate {
            file: self.file(),
            usage: CertificateUsage::Client,
            common_name: "",
            orgs: &[],
            unit: "",
            sans: &Sans::default(),
        };
        match self {
            Self::Peer { name } => {
                let sans = &Sans { hostnames: vec![(*name).to_owned()], ips: Vec::new() };
                pki.leaf(
                    CaRole::Peer,
                    &WantedCertificate { usage: CertificateUsage::Both, common_name: name, sans, ..client },
                )
            }
            Self::KubeletClient => pki.leaf(
                CaRole::Client,
                &WantedCertificate { common_name: "system:kube-apiserver", orgs: &["system:masters"], ..client },
            ),
            Self::RequestHeaderClient => {
                pki.leaf(CaRole::RequestHeader, &WantedCertificate { common_name: "system:auth-proxy", ..client })
            }
            Self::KubeletServing { node } => {
                let common_name = &format!("system:node:{node}");
                pki.leaf(
                    CaRole::Server,
                    &WantedCertificate {
                        usage: CertificateUsage::Server,
                        common_name,
                        orgs: &["system:nodes"],
                        sans: &names.kubelet,
                        ..client
                    },
                )
            }
            Self::NodeClient { node } => pki.leaf(
                CaRole::Client,
                &WantedCertificate { common_name: &format!("system:node:{node}"), orgs: &["system:nodes"], ..client },
            ),
        }
    }

    fn file(&self) -> &'static str {
        match self {
            Self::Peer { .. } => "peer",
            Self::KubeletClient => "client-kube-apiserver-kubelet",
            Self::RequestHeaderClient => "client-auth-proxy",
            Self::KubeletServing { .. } => "serving-kubelet",
            Self::NodeClient { .. } => "client-kubelet",
        }
    }
}

/// The names for which a server issues certificates to itself.
#[derive(Clone, Debug)]
pub struct ServerNames {
    /// Names and addresses of the API server.
    pub api_server: PkiOptions,
    /// The name that all servers present to each other.
    pub peer: &'static str,
    /// The node beside the server.
    pub node: String,
    /// Names and addresses of that node's kubelet.
    pub kubelet: Sans,
}

/// The certificates of one server. Every clone of an [`TlsIdentity`] presents the newest certificate.
#[derive(Clone)]
pub struct ServerCertificates(Arc<RenewalState>);

struct RenewalState {
    pki: Pki,
    names: ArcSwap<ServerNames>,
    peer: (CertificatePurpose, TlsIdentity),
    kubelet_client: (CertificatePurpose, TlsIdentity),
    request_header_client: (CertificatePurpose, TlsIdentity),
    kubelet_serving: (CertificatePurpose, TlsIdentity),
    node_client: (CertificatePurpose, TlsIdentity),
}

impl ServerCertificates {
    /// Loads the certificates from disk and issues those that are missing or expire soon.
    pub fn load_or_issue(pki: &Pki, names: ServerNames) -> Result<Self, Error> {
        let identity = |purpose: CertificatePurpose| -> Result<(CertificatePurpose, TlsIdentity), Error> {
            let (leaf, chain) = purpose.leaf(pki, &names)?;
            let identity = TlsIdentity::new(&leaf)?;
            identity.replace_with_chain(&leaf, &chain)?;
            Ok((purpose, identity))
        };
        Ok(Self(Arc::new(RenewalState {
            pki: pki.clone(),
            peer: identity(CertificatePurpose::Peer { name: names.peer })?,
            kubelet_client: identity(CertificatePurpose::KubeletClient)?,
            request_header_client: identity(CertificatePurpose::RequestHeaderClient)?,
            node_client: identity(CertificatePurpose::NodeClient { node: names.node.clone() })?,
            kubelet_serving: identity(CertificatePurpose::KubeletServing { node: names.node.clone() })?,
            names: ArcSwap::from_pointee(names),
        })))
    }

    /// For connections between servers.
    pub fn peer(&self) -> &TlsIdentity {
        &self.0.peer.1
    }

    /// For requests of the API server to kubelets.
    pub fn kubelet_client(&self) -> &TlsIdentity {
        &self.0.kubelet_client.1
    }

    /// For requests of the API server to aggregated API servers.
    pub fn request_header_client(&self) -> &TlsIdentity {
        &self.0.request_header_client.1
    }

    /// For the kubelet of this machine.
    pub fn kubelet_serving(&self) -> &TlsIdentity {
        &self.0.kubelet_serving.1
    }

    /// The files of the client certificate of this machine's node, and of its key.
    pub fn node_client_files(&self) -> (PathBuf, PathBuf) {
        let file = self.0.pki.dir().join(self.0.node_client.0.file());
        (file.with_extension("crt"), file.with_extension("key"))
    }

    /// The certificates in use, by the names of their files.
    pub fn in_use(&self) -> Vec<(&'static str, CertificateDer<'static>)> {
        let RenewalState { pki, peer, kubelet_client, request_header_client, kubelet_serving, node_client, .. } =
            &*self.0;
        let own = [peer, kubelet_client, request_header_client, kubelet_serving, node_client]
            .map(|(purpose, identity)| (purpose.file(), identity));
        let all = [("serving-kube-apiserver", pki.serving())].into_iter().chain(own);
        all.filter_map(|(file, identity)| Some((file, identity.certificate()?))).collect()
    }

    /// Issues the certificates for the new addresses of a machine that has moved.
    pub fn rename(&self, names: ServerNames) -> Result<(), Error> {
        self.0.names.store(Arc::new(names));
        self.renew()
    }

    /// Replaces the certificates that expire soon, or that the keys of the cluster have outdated.
    pub fn renew(&self) -> Result<(), Error> {
        let RenewalState { pki, names, peer, kubelet_client, request_header_client, kubelet_serving, node_client } =
            &*self.0;
        let names = names.load();
        pki.refresh_serving(&names.api_server)?;
        [peer, kubelet_client, request_header_client, kubelet_serving, node_client].into_iter().try_for_each(
            |(purpose, identity)| {
                let (leaf, chain) = purpose.leaf(pki, &names)?;
                identity.replace_with_chain(&leaf, &chain)
            },
        )
    }
}

/// Calls `renew` once a day and whenever the machine's clock is set, until shutdown.
pub fn keep_renewed<E: std::fmt::Display>(shutdown: &Shutdown, renew: impl Fn() -> Result<(), E> + Send + 'static) {
    let stop = shutdown.clone();
    let mut jumps = clock::jumps();
    shutdown.spawn(async move {
        // The clock may have been set since the start loaded the certificates.
        let mut pause = Duration::ZERO;
        while stop.race(tokio::time::timeout(pause, jumps.changed())).await.is_some() {
            pause = CHECK_INTERVAL;
            if let Err(error) = renew() {
                tracing::error!(error = format!("{error:#}"), "cannot renew certificates, retrying");
                pause = RETRY_PAUSE;
            }
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_replaced_on_disk_is_presented_without_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let api_server = PkiOptions { hostnames: vec!["a".to_owned()], ips: Vec::new() };
        let kubelet = Sans { hostnames: vec!["a".to_owned()], ips: Vec::new() };
        let pki = Pki::load_or_create(dir.path(), &api_server).unwrap();
        let names = ServerNames { api_server, peer: "peer", node: "a".to_owned(), kubelet };
        let own = ServerCertificates::load_or_issue(&pki, names).unwrap();
        let presented = || {
            [own.peer(), own.kubelet_client(), own.request_header_client(), own.kubelet_serving(), pki.serving()]
                .map(|identity| identity.certificate())
        };
        let before = presented();
        own.renew().unwrap();
        assert_eq!(presented(), before, "none expires soon");
        let files =
            ["peer", "client-kube-apiserver-kubelet", "client-auth-proxy", "serving-kubelet", "serving-kube-apiserver"];
        for file in files {
            std::fs::remove_file(dir.path().join(format!("{file}.crt"))).unwrap();
        }
        own.renew().unwrap();
        for (now, before) in presented().iter().zip(&before) {
            assert_ne!(now, before);
        }
    }
}
