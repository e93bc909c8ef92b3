//! Keeps a running agent's client certificate valid, and its CAs and routed networks up to date.
//!
//! The agent asks a server when its certificate is due, when its clock jumps, when a request is rejected, and when the
//! cluster's settings may have changed. The servers' clock decides what is due, because they verify the certificates.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use client::Client;
use component_base::clock;
use component_base::lasting::ProblemKind;
use ipnet::IpNet;
use pki::{Roots, TlsIdentity};
use tokio::sync::{Mutex, Notify, watch};
use tokio::time::{Instant, sleep};

use crate::admission::{CredentialVerdict, NodeAdmission};
use crate::error::{Error, LockoutReason, ServerProblem};
use crate::node_certificate::{unix_now, until_renewal};
use crate::protocol::{CLOCK_SKEW_MAX, ClusterInfo};

/// The least time between two checks.
const PAUSE: Duration = Duration::from_secs(5);
/// Between two checks while the clocks of node and server disagree. No event tells that the server's was set.
const SKEWED_PAUSE: Duration = Duration::from_secs(20);

/// The servers' time when they last accepted this node.
#[derive(Clone, Copy)]
pub(crate) struct ServerTime {
    /// In Unix seconds.
    said: i64,
    at: Instant,
}

impl ServerTime {
    pub fn of(info: &ClusterInfo) -> Self {
        Self { said: info.time.cast_signed(), at: Instant::now() }
    }

    pub fn now(self) -> i64 {
        self.said.saturating_add(self.at.elapsed().as_secs().cast_signed())
    }
}

pub(crate) struct NodeCredentials {
    pub admission: NodeAdmission,
    /// Presents the client certificate.
    pub own: TlsIdentity,
    /// The CAs of the kubelet's clients.
    pub clients: Roots,
    /// `None` until a server has accepted this node. Changes with each check that finds it accepted.
    pub accepted: watch::Sender<Option<ServerTime>>,
    /// The cluster's setting `routed-networks`.
    pub routed_networks: watch::Sender<Vec<IpNet>>,
    /// Asks for a check, because the cluster info may be outdated.
    pub refresh: Arc<Notify>,
    /// Held while the cluster info is read and applied, so that an older one does not overwrite a newer one.
    pub updating: Mutex<()>,
}

impl NodeCredentials {
    pub fn trust(&self, info: &ClusterInfo) -> Result<(), Error> {
        self.routed_networks.send_replace(info.routed_networks.clone());
        self.clients.replace(pki::tls::certs_from_pem(info.client_ca.as_bytes())?, &info.admin_epoch)?;
        self.admission.cluster.follow(info)
    }

    /// `client` acts as this node.
    pub async fn keep_valid(self: Arc<Self>, client: Client) -> Result<(), Infallible> {
        let mut jumps = clock::jumps();
        let mut rejections = self.admission.cluster.servers().rejections();
        let accepted = *self.accepted.borrow();
        let mut wait = accepted.map_or(Duration::ZERO, |time| self.until_next_check(time));
        loop {
            tokio::select! {
                () = sleep(wait) => {}
                _ = jumps.changed() => {}
                _ = rejections.changed() => {}
                () = self.refresh.notified() => {}
            }
            match self.check(&client).await {
                Ok(time) => {
                    NOT_RENEWED.end("client");
                    rejections.mark_unchanged();
                    self.admission.note_held_token();
                    wait = self.until_next_check(time).saturating_sub(PAUSE);
                    if self.accepted.send_replace(Some(time)).is_none() {
                        self.log_joined();
                    }
                }
                Err(error) => {
                    report(&error);
                    wait = Duration::ZERO;
                }
            }
            sleep(PAUSE).await;
        }
    }

    pub fn log_joined(&self) {
        let NodeAdmission { certificate, cluster, .. } = &self.admission;
        tracing::info!(node = certificate.node, servers = ?cluster.servers().all(), "joined the cluster");
    }

    fn until_next_check(&self, time: ServerTime) -> Duration {
        let due = until_renewal(&self.own, &self.clients, time.now());
        if time.now().abs_diff(unix_now()) > CLOCK_SKEW_MAX { due.min(SKEWED_PAUSE) } else { due }
    }

    async fn check(&self, client: &Client) -> Result<ServerTime, Error> {
        let _updating = self.updating.lock().await;
        let response = match self.admission.ask(&self.own).await? {
            CredentialVerdict::Accepted(response) => response,
            CredentialVerdict::Refused(cause) => return self.rejoin(cause).await,
        };
        let time = ServerTime::of(&response.cluster);
        self.trust(&response.cluster)?;
        if let Err(error) = self.admission.directory.save(&response) {
            tracing::warn!(error = error.to_string(), "cannot save the cluster info");
        }
        if until_renewal(&self.own, &self.clients, time.now()).is_zero() {
            self.admission.certificate.renew(client, &self.own).await?;
            // Open connections keep the old certificate until they close.
            self.admission.cluster.servers().reconnect();
        }
        Ok(time)
    }

    async fn rejoin(&self, cause: LockoutReason) -> Result<ServerTime, Error> {
        let rejoined = self.admission.rejoin(cause).await;
        let (info, leaf) = rejoined.inspect_err(|_| self.admission.certificate.count_failure())?;
        self.trust(&info)?;
        self.own.replace(&leaf)?;
        self.admission.cluster.servers().reconnect();
        tracing::info!(%cause, "joined again with the token");
        Ok(ServerTime::of(&info))
    }
}

pub(crate) const NOT_RENEWED: ProblemKind = ProblemKind::repeating(
    "CertificateNotRenewed",
    "Repair what the error names, before the certificate expires. The node keeps trying.",
);

fn report(error: &Error) {
    // The client has logged that.
    if matches!(error, Error::Server { problem: ServerProblem::Unreachable(_), .. }) {
        return;
    }
    NOT_RENEWED.note("client", format_args!("it cannot check or renew its certificate: {error}"));
    // Another number of seconds is no news.
    if !client::should_log(error.to_string().replace(char::is_numeric, "")) {
        return;
    }
    match error {
        Error::LockedOut(_) | Error::OldToken { .. } => tracing::error!("{error}"),
        _ => tracing::warn!(error = error.to_string(), "cannot check or renew this node's certificate, retrying"),
    }
}
