//! Asks whether the servers still accept a node that has joined, and joins again with a token if they do not.

use std::sync::Arc;

use component_base::clock::{Clock as _, SystemClock};
use futures::future::BoxFuture;
use pki::{JoinToken, Leaf, TlsIdentity};

use crate::cluster_client::ClusterClient;
use crate::cluster_client::parse;
use crate::cluster_directory::ClusterDirectory;
use crate::error::{Error, LockoutReason, ServerProblem, TokenProblem};
use crate::node_certificate::{NodeCertificate, unix_now};
use crate::protocol::{ClusterInfo, ClusterInfoResponse};

/// Returns the agent's token, if it has one. The token may change while the agent runs.
pub type ReadToken = Arc<dyn Fn() -> Option<String> + Send + Sync>;

pub(crate) enum CredentialVerdict {
    Accepted(Box<ClusterInfoResponse>),
    Refused(LockoutReason),
}

pub(crate) struct NodeAdmission {
    pub cluster: ClusterClient,
    pub directory: ClusterDirectory,
    /// The certificate by which the servers know this node.
    pub certificate: NodeCertificate,
    pub read_token: ReadToken,
}

impl NodeAdmission {
    /// Presents `own` on a new connection. An error says nothing about the certificate.
    pub async fn ask(&self, own: &TlsIdentity) -> Result<CredentialVerdict, Error> {
        // One server may be a removed one that still has the old CA. Each attempt goes to the next.
        for _ in self.cluster.servers().all() {
            match self.cluster.cluster_info_as(Some(own)).await {
                Err(Error::Server { problem: ServerProblem::Certificate, .. }) => {}
                Err(Error::Token(TokenProblem::Unknown(_))) => {
                    return Ok(CredentialVerdict::Refused(self.why_refused(own).await?));
                }
                answer => return answer.map(Box::new).map(CredentialVerdict::Accepted),
            }
        }
        Ok(CredentialVerdict::Refused(LockoutReason::UnknownAuthority))
    }

    async fn why_refused(&self, own: &TlsIdentity) -> Result<LockoutReason, Error> {
        let first = |pem: &str| pki::tls::certs_from_pem(pem.as_bytes()).ok()?.into_iter().next();
        let current = first(&self.cluster.current_authority().await?);
        let known = first(&self.cluster.roots().to_pem());
        let signer = self.directory.load()?.and_then(|(_, info)| first(&info.client_ca));
        let cert = own.certificate().ok_or(Error::IssuedCertificate)?;
        // The node may have learned of the new CAs, but not got their certificate any more.
        if current != known || signer.is_some_and(|signer| !pki::inspect::is_signed_by(&cert, &signer)) {
            return Ok(LockoutReason::AuthoritiesReplaced);
        }
        let has_expired = pki::inspect::certificate_facts(&cert).is_some_and(|facts| facts.not_after < unix_now());
        Ok(if has_expired { LockoutReason::Expired } else { LockoutReason::Refused })
    }

    /// Call this when the servers have accepted the node. Its present token can then no longer introduce a CA, or a leaked
    /// and replaced one could win the node back.
    pub fn note_held_token(&self) {
        let Some(Ok(token)) = (self.read_token)().as_deref().map(parse) else { return };
        if let Err(error) = self.directory.note_held(&token) {
            tracing::warn!(error = error.to_string(), "cannot save the hash of the token");
        }
    }

    /// Gets a new certificate with the token, and saves it with the servers' present CAs.
    pub async fn rejoin(&self, cause: LockoutReason) -> Result<(ClusterInfo, Leaf), Error> {
        let text = (self.read_token)().ok_or(Error::LockedOut(cause))?;
        let joining = async {
            let token = parse(&text)?;
            let cluster = match cause {
                LockoutReason::UnknownAuthority => self.introduced_by(token).await?,
                _ => self.trusted_with(token).await?,
            };
            self.join(&cluster).await
        };
        joining.await.map_err(|error| match error {
            Error::Token(TokenProblem::NotThisMachine) => error,
            Error::Token(problem) => Error::OldToken { cause, problem },
            error => Error::Rejoin { cause, error: Box::new(error) },
        })
    }

    /// The servers, whose certificates this node trusts, with a token of their present or an earlier CA.
    async fn trusted_with(&self, token: JoinToken) -> Result<ClusterClient, Error> {
        match self.directory.history()?.fits(&token) {
            true => Ok(self.cluster.using(token)),
            false => self.cluster.vouched_for_by(&token, self.directory.servers()).await,
        }
    }

    /// Servers with an unknown authority, if the token vouches for it and they continue this node's cluster.
    async fn introduced_by(&self, token: JoinToken) -> Result<ClusterClient, Error> {
        if token.ca_hash.is_none() {
            return Err(Error::Token(TokenProblem::NoHash));
        }
        let cluster = self.cluster.vouched_for_by(&token, self.directory.servers()).await?;
        let history = self.directory.history()?;
        if history.has_held(&token) {
            return Err(Error::Token(TokenProblem::Unchanged));
        }
        let response = cluster.cluster_info().await?;
        match history.fits(&token) || history.is_related_to(&response.timeline) {
            true => Ok(cluster),
            false => Err(Error::Token(TokenProblem::NotThisMachine)),
        }
    }

    /// Gets the cluster info and a certificate from `cluster`, which has a token.
    pub fn join<'a>(&'a self, cluster: &'a ClusterClient) -> BoxFuture<'a, Result<(ClusterInfo, Leaf), Error>> {
        Box::pin(async move {
            let response = checked(cluster.cluster_info().await?)?;
            let leaf = self.request_certificate(cluster).await?;
            self.directory.save(&response)?;
            if let Some(signer) =
                pki::tls::certs_from_pem(response.cluster.server_ca.as_bytes()).unwrap_or_default().first()
            {
                self.directory.save_authority(&pki::to_pem("CERTIFICATE", signer))?;
            }
            self.cluster.follow(&response.cluster)?;
            Ok((response.cluster, leaf))
        })
    }

    pub async fn request_certificate(&self, cluster: &ClusterClient) -> Result<Leaf, Error> {
        self.certificate.request(&cluster.with_token()?).await.map_err(|error| match error {
            Error::Api(cause) => cluster.explain(&cause),
            other => Error::Node { node: self.certificate.node.clone(), cause: Box::new(other) },
        })
    }
}

/// Refuses a cluster whose version or clock does not fit this agent.
pub(crate) fn checked(response: ClusterInfoResponse) -> Result<ClusterInfoResponse, Error> {
    response.cluster.check_agent(component_base::version::KUBERNETES, SystemClock.wall().as_secs())?;
    Ok(response)
}
