//! Requests to the servers, through the product's own client.

use std::fs;
use std::net::Ipv4Addr;
use std::time::Duration;

use anyhow::{Context as _, Result};
use apimachinery::tree;
use client::{Client, ServerBalancer, ServerList};
use futures::io::Lines;
use futures::{AsyncBufRead, AsyncBufReadExt as _};
use http::Request;
use pki::{CertificateAuthority, KeyPair, TlsIdentity};
use serde_json::Value;
use simulated_kernel::MachineId;

use crate::paths;

/// The cluster's files that a client needs. The director copies them from the first server.
pub const TRUST: [&str; 3] = ["server-ca.crt", "client-ca.crt", "client-ca.key"];
const LIMIT: Duration = Duration::from_secs(8);

#[derive(Debug, thiserror::Error)]
pub enum ApiFailure {
    #[error("{code}: {message}")]
    Status { code: u16, message: String },
    #[error("no answer: {0}")]
    NoAnswer(String),
}

impl ApiFailure {
    pub fn is(&self, wanted: u16) -> bool {
        matches!(self, Self::Status { code, .. } if *code == wanted)
    }
}

pub type Answer<T = Value> = Result<T, ApiFailure>;

pub struct Api(Client);

fn with_port(address: Ipv4Addr) -> String {
    format!("{address}:6443")
}

impl Api {
    /// It changes servers as an agent does.
    pub fn of_servers(numbers: &[u8], user: &str) -> Result<Self> {
        let addresses = Vec::from_iter(numbers.iter().map(|number| with_port(MachineId(*number).address())));
        let servers = ServerList::new(&addresses[0], None);
        servers.learn(addresses);
        Self::new(servers, user)
    }

    pub fn at(address: Ipv4Addr) -> Result<Self> {
        Self::new(ServerList::new(&with_port(address), None), "admin")
    }

    fn new(servers: ServerList, user: &str) -> Result<Self> {
        let [trusted, certificate, key] = TRUST.map(|name| fs::read(paths::path(name)));
        let authority =
            CertificateAuthority::from_pem(&certificate?, KeyPair::from_pem(&key?)?)?.context("wrong key")?;
        let group = if user.starts_with("system:node:") { "system:nodes" } else { "system:masters" };
        let identity = TlsIdentity::new(&authority.issue_client(user, &[group])?)?;
        let tls = pki::tls::client_config(pki::tls::roots(&pki::tls::certs_from_pem(&trusted?)?)?, Some(&identity))?;
        Ok(Self(ServerBalancer::new(servers, tls).client("simulation")))
    }

    pub async fn get_text(&self, path: &str) -> Answer<String> {
        in_time(client::raw::get(&self.0, path)).await
    }

    pub async fn get(&self, path: &str) -> Answer {
        parse(&self.get_text(path).await?)
    }

    pub async fn list(&self, path: &str) -> Answer<Vec<Value>> {
        Ok(self.get(path).await?["items"].as_array_mut().map(std::mem::take).unwrap_or_default())
    }

    /// A patch is a merge patch.
    pub async fn send(&self, method: &str, path: &str, body: &Value) -> Answer {
        parse(&in_time(client::raw::send(&self.0, method, path, body).text()).await?)
    }

    pub async fn watch(&self, path: &str) -> Answer<Lines<impl AsyncBufRead + use<>>> {
        let request = Request::get(path).body(Vec::new()).expect("a valid request");
        Ok(in_time(self.0.request_stream(request)).await?.lines())
    }
}

fn parse(text: &str) -> Answer {
    tree::parse_text(text).map_err(|error| ApiFailure::NoAnswer(error.to_string()))
}

async fn in_time<T>(request: impl Future<Output = kube::Result<T>>) -> Answer<T> {
    match tokio::time::timeout(LIMIT, request).await {
        Ok(Ok(answer)) => Ok(answer),
        Ok(Err(kube::Error::Api(status))) => Err(ApiFailure::Status { code: status.code, message: status.message }),
        Ok(Err(error)) => Err(ApiFailure::NoAnswer(client::raw::root_cause(&error))),
        Err(late) => Err(ApiFailure::NoAnswer(late.to_string())),
    }
}
