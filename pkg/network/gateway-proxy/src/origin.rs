//! Where a request came from.

use std::net::IpAddr;
use std::sync::Arc;

use component_base::Shutdown;
use http::HeaderValue;

use crate::site::ListenerAddress;

/// The client's connection. Behind a trusted proxy, this is its connection to that proxy.
#[derive(Clone, Debug)]
pub struct ClientConnection {
    /// Never an IPv4-mapped address.
    pub client: IpAddr,
    /// A proxy has said that it cannot name the client, so `client` is the proxy's address.
    pub is_anonymous: bool,
    pub is_tls: bool,
    pub port: u16,
    /// The host that the client has asked a trusted proxy for. It never chooses a route.
    pub forwarded_host: Option<HeaderValue>,
    /// Where the gateway has accepted the connection.
    pub site: ListenerAddress,
    /// The address that the client has connected to. `None` if that is one of another node.
    pub local: Option<IpAddr>,
    /// The host that the gateway was asked for in the TLS handshake.
    pub server_name: Option<Arc<str>>,
    /// If an agent forwards the connection, the signal that it is about to stop.
    pub agent_departure: Option<Shutdown>,
}

impl ClientConnection {
    pub fn new(peer: IpAddr, site: ListenerAddress, is_tls: bool) -> Self {
        let client = peer.to_canonical();
        Self {
            client,
            is_anonymous: false,
            is_tls,
            port: site.port,
            forwarded_host: None,
            site,
            local: None,
            server_name: None,
            agent_departure: None,
        }
    }

    pub fn scheme(&self) -> &'static str {
        if self.is_tls { "https" } else { "http" }
    }
}
