//! Reads the node's record from the servers.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io;
use std::time::Duration;

use client::{Api, Client, ServerBalancer, ServerList};
use failover::permit::PermitRecord;
use failover::permit::protocol::{Permit, READ_EVERY};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use k8s_openapi::api::core::v1::Node;
use tokio::sync::{Notify, mpsc};

use crate::files::{Directory, Settings};

/// A distant server may need longer than the pause between two reads, so reads overlap.
const READ_LIMIT: Duration = Duration::from_secs(10);

/// The time since the boot. Unlike `Instant`, it includes the time in which the machine slept.
pub fn now() -> Duration {
    Duration::try_from(rustix::time::clock_gettime(rustix::time::ClockId::Boottime)).unwrap_or(Duration::MAX)
}

#[derive(Debug, thiserror::Error)]
enum Error {
    #[error("reading the guard's settings or certificate: {0}")]
    Files(#[from] io::Error),
    #[error(transparent)]
    Certificate(#[from] pki::Error),
    #[error("{}", client::raw::root_cause(.0))]
    Server(#[from] kube::Error),
    #[error("no answer in time")]
    Slow,
}

/// The result of a read that has found the record granted.
pub struct Renewal {
    pub permit: Permit,
    /// The UIDs of the pods in the record.
    pub pods: Vec<String>,
}

#[derive(Clone)]
struct PermitReader {
    client: Client,
    node: String,
}

impl PermitReader {
    /// A client with the newest certificate and CAs.
    fn new(address: &str, settings: &Settings) -> Result<Self, Error> {
        let roots = pki::Roots::new(pki::tls::certs_from_pem(settings.authorities.as_bytes())?)?;
        let cert = pki::tls::certs_from_pem(&std::fs::read(&settings.certificate)?)?.remove(0);
        let key = pki::KeyPair::from_pem(&std::fs::read(&settings.key)?)?;
        let tls = pki::tls::client_config(roots, Some(&pki::TlsIdentity::new(&pki::Leaf { cert, key })?))?;
        let client = ServerBalancer::new(ServerList::new(address, None), tls).client("coracle-guard");
        Ok(Self { client, node: settings.node.clone() })
    }

    /// The request names no `resourceVersion`, so only a server that a quorum confirms answers it.
    async fn read(self) -> Result<Option<Renewal>, Error> {
        let nodes: Api<Node> = Api::all(self.client);
        let sent = now();
        let node =
            tokio::time::timeout(READ_LIMIT, nodes.get_metadata(&self.node)).await.map_err(|_| Error::Slow)??;
        let Some(record) = PermitRecord::of(&node.metadata) else { return Ok(None) };
        Ok(Permit::from_read(&record, sent).map(|permit| Renewal { permit, pods: record.pods.into_keys().collect() }))
    }
}

/// The clients by address. One stays until it fails, so that a slow machine has no handshakes to make.
#[derive(Default)]
struct ServerConnections(BTreeMap<String, PermitReader>);

impl ServerConnections {
    /// Gives every server a client.
    fn complete(&mut self, directory: &Directory) -> Result<(), Error> {
        let settings = directory.settings()?;
        let addresses = ServerList::new(&settings.server, Some(directory.servers())).all();
        self.0.retain(|address, _| addresses.contains(address));
        for address in addresses {
            if let Entry::Vacant(missing) = self.0.entry(address) {
                let server = PermitReader::new(missing.key(), &settings)?;
                missing.insert(server);
            }
        }
        Ok(())
    }
}

/// Asks the server that answered first last time, and all of them if none did. `hurry` asks for a read now.
pub async fn run(directory: &Directory, permits: mpsc::Sender<Renewal>, hurry: &Notify) {
    let mut reads = FuturesUnordered::new();
    let mut connections = ServerConnections::default();
    let mut answered: Option<String> = None;
    let mut beat = tokio::time::interval(READ_EVERY);
    beat.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            _ = beat.tick() => {
                let only = answered.take().filter(|address| connections.0.contains_key(address));
                if only.is_none() && let Err(error) = connections.complete(directory) {
                    report(&error);
                }
                let mut asked = connections.0.clone();
                asked.retain(|address, _| only.as_ref().is_none_or(|only| only == address));
                reads.extend(asked.into_iter().map(async |(address, server)| (address, server.read().await)));
            }
            () = hurry.notified() => beat.reset_immediately(),
            Some((address, outcome)) = reads.next() => match outcome {
                Ok(permit) => {
                    answered.get_or_insert(address);
                    // A full channel has newer permits soon.
                    permit.into_iter().for_each(|permit| drop(permits.try_send(permit)));
                }
                Err(error) => {
                    connections.0.remove(&address);
                    report(&error);
                }
            },
        }
    }
}

fn report(error: &Error) {
    if client::should_log(("permit", error.to_string())) {
        tracing::warn!(%error, "cannot renew the permits at a server");
    }
}
