//! The kubelet's settings for permits (see [`failover::permit`]), and its connection to the guard.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use client::{Client, Informers};
use failover::permit::{self, FencingMethod, PermitRefusal};
use futures::future::BoxFuture;
use guard::{CoveredPodStatus, Directory, GuardVerdict, Request, Supervisor};
use k8s_openapi::api::core::v1::Pod;
use kubelet_base::pod::PodExt as _;
use tokio::sync::Mutex;
use tokio_util::sync::CancellationToken;

/// How the guard reaches the servers as this node, also when Coracle does not run.
#[derive(Clone)]
pub struct GuardAccess {
    /// One server, as `host:port`.
    pub server: String,
    pub authorities: pki::Roots,
    /// The files of the node's client certificate.
    pub certificate: PathBuf,
    pub key: PathBuf,
}

/// Asks for the number of voting servers.
pub type CountVoters = fn(Client) -> BoxFuture<'static, kube::Result<usize>>;

#[derive(Clone)]
pub struct PermitSettings {
    /// The guard's directory, which must not outlive a reboot.
    pub directory: PathBuf,
    pub duration: Duration,
    pub watchdog: PathBuf,
    pub access: GuardAccess,
    pub count_voters: CountVoters,
    /// Reads namespaces, which a kubelet may not.
    pub namespaces: Informers,
}

/// A pod's entry in the record.
pub(crate) type Entry = Result<FencingMethod, PermitRefusal>;

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("{}", client::raw::root_cause(.0))]
    Server(#[from] kube::Error),
    #[error(transparent)]
    Guard(#[from] guard::GuardUnavailable),
    #[error("the guard: {0}")]
    Failed(String),
    #[error("saving it: {0}")]
    Files(#[from] std::io::Error),
    #[error("the node has no valid permit")]
    NoPermit,
    #[error("the pod is deleted")]
    Deleted,
}

impl Error {
    /// Whether the protocol leads to it in a healthy cluster.
    pub fn is_expected(&self) -> bool {
        matches!(self, Self::Deleted | Self::NoPermit)
            || matches!(self, Self::Server(kube::Error::Api(status)) if status.code == 409)
    }
}

pub(crate) struct PermitManager {
    pub settings: PermitSettings,
    pub guard: Arc<Supervisor>,
    /// Held from a read of the record to its write.
    pub turn: Mutex<()>,
    /// Triggered when the first guard is needed.
    pub is_needed: CancellationToken,
}

impl PermitManager {
    pub fn new(settings: PermitSettings) -> Self {
        let guard = Supervisor::new(Directory(settings.directory.clone()));
        Self { settings, guard, turn: Mutex::default(), is_needed: CancellationToken::new() }
    }

    /// Takes over from the guard of an earlier Coracle, before any worker runs.
    pub async fn resume(&self) {
        if let Err(error) = self.guard.resume().await {
            tracing::error!(%error, "cannot take over the pods with permits");
        }
        if !self.guard.pods().borrow().is_empty() {
            self.is_needed.cancel();
        }
    }

    /// `None` if the guard does not cover the pod.
    pub fn status(&self, uid: &str) -> Option<CoveredPodStatus> {
        self.guard.status(uid)
    }

    /// Whether the pod asks for a permit or still has one.
    pub fn concern(&self, pod: &Pod) -> bool {
        permit::is_asked(pod) && !pod.is_static() || self.status(pod.uid()).is_some()
    }

    /// Completes when the pod has had a permit since this call, and has lost it.
    pub fn until_it_ends<'a>(&self, uid: &'a str) -> impl Future<Output = ()> + use<'a> {
        let mut pods = self.guard.pods();
        let mut was_permitted = self.status(uid).is_some_and(|status| status.is_permitted);
        async move {
            let ended = pods.wait_for(|pods| {
                let is_permitted = pods.get(uid).map(|status| status.is_permitted);
                was_permitted |= is_permitted == Some(true);
                was_permitted && is_permitted == Some(false)
            });
            // The supervisor outlives the workers.
            let _ = ended.await;
        }
    }

    pub async fn ask(&self, request: Request) -> Result<(), Error> {
        consent(self.guard.ask(request).await?)
    }

    pub fn directory(&self) -> Directory {
        Directory(self.settings.directory.clone())
    }

    pub fn save_guard_settings(&self, node: &str) -> std::io::Result<()> {
        let GuardAccess { server, authorities, certificate, key } = &self.settings.access;
        self.directory().set_settings(&guard::Settings {
            node: node.to_owned(),
            server: server.clone(),
            authorities: authorities.to_pem(),
            certificate: certificate.clone(),
            key: key.clone(),
            watchdog: self.settings.watchdog.clone(),
        })
    }
}

pub(crate) fn consent(answer: GuardVerdict) -> Result<(), Error> {
    match answer {
        GuardVerdict::Yes => Ok(()),
        GuardVerdict::NoPermit | GuardVerdict::NotCovered => Err(Error::NoPermit),
        GuardVerdict::Refused(refusal) => Err(Error::Failed(refusal.to_string())),
        GuardVerdict::Failed(why) => Err(Error::Failed(why)),
    }
}
