//! The gateway's ports. Each is open only while an Ingress or a Gateway needs it: other programs may use it otherwise.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use component_base::Shutdown;
use tokio::task::JoinHandle;

use crate::certificates::ServerNames;
use crate::listener::Listener;
use crate::proxy::Proxy;
use crate::site::{ListenerAddress, ListenerHandle, ListenerHandles};

/// The kernel does not tell when another program leaves a port.
pub const RETRY: Duration = Duration::from_secs(10);

/// A socket that accepts connections.
struct ListeningSocket {
    stop: Shutdown,
    accepting: JoinHandle<()>,
}

pub struct ListeningPorts {
    address: IpAddr,
    proxy: Arc<Proxy>,
    shutdown: Shutdown,
    listener_handles: Arc<ArcSwap<ListenerHandles>>,
    open: BTreeMap<SocketAddr, ListeningSocket>,
    failed: BTreeMap<u16, io::Error>,
}

impl ListeningPorts {
    pub fn new(address: IpAddr, proxy: Arc<Proxy>, shutdown: Shutdown) -> Self {
        Self {
            address,
            proxy,
            shutdown,
            listener_handles: Arc::default(),
            open: BTreeMap::new(),
            failed: BTreeMap::new(),
        }
    }

    /// Opens and closes ports until those of the sites in `wanted` are open, for TLS if these have certificates. Open
    /// requests of a closed site may finish.
    pub async fn set(&mut self, wanted: BTreeMap<ListenerAddress, Option<ServerNames>>) -> Result<(), pki::Error> {
        let sockets: BTreeSet<_> = wanted.keys().map(|site| self.socket(site)).collect();
        let unwanted: Vec<_> = self.open.extract_if(.., |address, _| !sockets.contains(address)).collect();
        for (address, socket) in unwanted {
            socket.stop.trigger();
            // It is closed then. The task does not panic, and nobody else cancels it.
            let _ = socket.accepting.await;
            tracing::info!(port = address.port(), "the Ingress controller has left a port");
        }
        self.failed.retain(|port, _| wanted.keys().any(|site| site.port == *port));
        self.replace_doors(wanted)?;
        for address in sockets {
            if !self.open.contains_key(&address) {
                self.open(address);
            }
        }
        Ok(())
    }

    /// A socket for all addresses serves the sites of one port, and any other socket one site.
    fn socket(&self, site: &ListenerAddress) -> SocketAddr {
        let own = site.own.filter(|_| !self.address.is_unspecified());
        SocketAddr::new(own.unwrap_or(self.address), site.port)
    }

    /// Connections stay open unless TLS begins or ends at their site.
    fn replace_doors(&self, wanted: BTreeMap<ListenerAddress, Option<ServerNames>>) -> Result<(), pki::Error> {
        let old = self.listener_handles.load_full();
        let mut listener_handles = HashMap::new();
        for (site, names) in wanted {
            let kept = old.get(&site).filter(|listener_handle| listener_handle.tls.is_some() == names.is_some());
            let listener_handle = match kept {
                Some(listener_handle) => listener_handle.clone(),
                None => Arc::new(ListenerHandle::new(names.is_some(), self.shutdown.child())?),
            };
            if let (Some((certificates, _)), Some(names)) = (&listener_handle.tls, names) {
                certificates.set(names);
            }
            listener_handles.insert(site, listener_handle);
        }
        let new = Arc::new(ListenerHandles::new(listener_handles));
        self.listener_handles.store(new.clone());
        let is_kept = |site: &ListenerAddress, listener_handle| {
            new.get(site).is_some_and(|kept| Arc::ptr_eq(kept, listener_handle))
        };
        old.iter()
            .filter(|(site, listener_handle)| !is_kept(site, listener_handle))
            .for_each(|(_, listener_handle)| listener_handle.stop.trigger());
        Ok(())
    }

    fn open(&mut self, address: SocketAddr) {
        let bound = match address.ip() {
            ip if ip == self.address => Listener::bind_all(address),
            // Only one server has the address.
            _ => Listener::bind_early(address),
        };
        let port = address.port();
        let listener = match bound {
            Ok(listener) => listener,
            Err(error) => {
                let remedy = match error.kind() {
                    ErrorKind::AddrInUse => "stop the process that uses it, or give --disable ingress",
                    ErrorKind::PermissionDenied => "run as root, or give --disable ingress",
                    _ => "check --bind-address, or give --disable ingress",
                };
                if !self.failed.contains_key(&port) {
                    tracing::warn!(port, %error, remedy, "the Ingress controller cannot use a port of this node");
                }
                self.failed.insert(port, error);
                return;
            }
        };
        self.failed.remove(&port);
        let stop = self.shutdown.child();
        let accepting =
            self.shutdown.spawn(listener.serve(self.proxy.clone(), self.listener_handles.clone(), stop.clone()));
        self.open.insert(address, ListeningSocket { stop, accepting });
    }

    /// Waits until it is time to try again to open ports that are in use.
    pub async fn retry(&self) {
        match self.failed.is_empty() {
            true => std::future::pending().await,
            false => tokio::time::sleep(RETRY).await,
        }
    }

    /// The sites that accept connections.
    pub fn open_sites(&self) -> Vec<ListenerAddress> {
        let listener_handles = self.listener_handles.load();
        listener_handles
            .iter()
            .map(|(site, _)| *site)
            .filter(|site| self.open.contains_key(&self.socket(site)))
            .collect()
    }

    /// The ports that cannot be opened.
    pub fn failed(&self) -> &BTreeMap<u16, io::Error> {
        &self.failed
    }
}

/// The next start of the gateway needs the same ports.
impl Drop for ListeningPorts {
    fn drop(&mut self) {
        self.open.values().for_each(|socket| socket.stop.trigger());
        self.listener_handles.load().iter().for_each(|(_, listener_handle)| listener_handle.stop.trigger());
    }
}
