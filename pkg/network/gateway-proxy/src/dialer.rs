//! Opens connections to endpoints and to authentication services.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use client::Store;
use component_helpers::nodes::Node;
use families::HasFamily as _;
use futures::future::BoxFuture;
use http::Uri;
use hyper_util::rt::TokioIo;
use ipnet::IpNet;
use nix::sys::socket::{setsockopt, sockopt};
use tokio::net::{TcpSocket, TcpStream};
use tokio_rustls::client::TlsStream;

use crate::connection::watch_over;

/// The kernel would repeat its first packet after this time. An attempt at another endpoint has better chances.
pub const CONNECT_LIMIT: Duration = Duration::from_secs(1);
const OUTSIDE_LIMIT: Duration = Duration::from_secs(5);

/// Says why a reference may not lead to an address. The answer follows the cluster's objects, so each request asks.
pub struct DestinationCheck(pub Box<dyn Fn(SocketAddr) -> Option<String> + Send + Sync>);

impl DestinationCheck {
    pub fn permits(&self, address: SocketAddr) -> bool {
        let Some(refusal) = self.0(address) else { return true };
        if client::should_log(("refused endpoint", address)) {
            tracing::warn!(%address, refusal, "a route leads to an address that its namespace may not use");
        }
        false
    }
}

impl std::fmt::Debug for DestinationCheck {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("DestinationCheck")
    }
}

/// What tells the gateway's connections from others of its node, so that network policies can judge them: they come from
/// the address of the node's bridge, and have a mark. Under another CNI plugin, they come from a pod.
#[derive(Default)]
pub struct SourceIdentity {
    pub node: String,
    /// The ranges of all pods.
    pub pod_ranges: Vec<IpNet>,
    pub pod: Option<tokio::sync::watch::Receiver<built_in_pods::LocalPod>>,
    pub servers: OnceLock<Store<Node>>,
    /// It judges the addresses of [`Dialer::Outside`].
    pub outside_check: ArcSwapOption<DestinationCheck>,
}

impl SourceIdentity {
    async fn socket_to(&self, to: IpAddr) -> io::Result<TcpSocket> {
        let namespace = self.pod.as_ref().and_then(|pod| pod.borrow().namespace.clone());
        if let Some(pod) = namespace.filter(|pod| pod.address_like(to).is_some()) {
            return Ok(TcpSocket::from_std_stream(pod.socket(to, rustix::net::SocketType::STREAM).await?.into()));
        }

        let socket = if to.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
        self.give_to(&socket, to)?;
        Ok(socket)
    }

    fn give_to(&self, socket: &TcpSocket, to: IpAddr) -> io::Result<()> {
        if self.pod.is_some() || self.pod_ranges.is_empty() {
            return Ok(());
        }
        // Any address can lead to a pod, through a Service or a host port.
        socket2::SockRef::from(socket).set_mark(nft::GATEWAY_MARK)?;
        let node = self.servers.get().and_then(|servers| servers.get("", &self.node));
        // Pods in the host's network expect the address of a controller's pod too.
        let is_own = node.iter().flat_map(|node| node.internal_addresses()).any(|own| own == to);
        if !is_own && !crate::ranges::contains(&self.pod_ranges, to) {
            return Ok(());
        }
        if let Some(range) = node.iter().flat_map(|node| node.pod_ranges()).find(|range| range.family() == to.family())
        {
            // Until the bridge has that address, the request counts as one of the node.
            let _ = bind_address(socket, families::address_at(&range, 1));
        }
        Ok(())
    }
}

/// Leaves the port to `connect`, which shares one among destinations. `bind` would search for one that no socket has,
/// which takes milliseconds after many connections.
fn bind_address(socket: &TcpSocket, address: IpAddr) -> io::Result<()> {
    // Network policies need the address, also where the kernel lacks this option.
    let _ = setsockopt(socket, sockopt::IpBindAddressNoPort, &true);
    socket.bind((address, 0).into())
}

#[derive(Clone)]
pub enum Dialer {
    Endpoints(Arc<SourceIdentity>),
    /// For URLs that the owner of an Ingress chooses.
    Outside(Arc<SourceIdentity>),
}

impl Dialer {
    pub async fn connect(&self, address: SocketAddr, limit: Duration) -> io::Result<TcpStream> {
        let identity = match self {
            Self::Endpoints(identity) => identity,
            Self::Outside(_) if is_of_machine(address.ip()) => {
                return Err(io::Error::other("loopback and link-local addresses are not allowed"));
            }
            Self::Outside(identity) => {
                if let Some(refusal) = identity.outside_check.load().as_ref().and_then(|check| check.0(address)) {
                    return Err(io::Error::other(refusal));
                }
                identity
            }
        };
        let socket = identity.socket_to(address.ip()).await?;
        let stream = tokio::time::timeout(limit, socket.connect(address)).await??;
        watch_over(&stream);
        Ok(stream)
    }

    async fn connect_to_url(self, url: Uri) -> io::Result<TokioIo<TcpStream>> {
        let port = url.port_u16().unwrap_or(if url.scheme_str() == Some("https") { 443 } else { 80 });
        let mut failure = io::Error::other("the name has no address");
        for address in tokio::net::lookup_host((url.host().unwrap_or_default().trim_matches(['[', ']']), port)).await? {
            match self.connect(address, OUTSIDE_LIMIT).await {
                Ok(stream) => return Ok(TokioIo::new(stream)),
                Err(error) => failure = error,
            }
        }
        Err(failure)
    }
}

/// The certificates of pods are not verified.
pub async fn with_tls(stream: TcpStream, address: SocketAddr, protocol: &[u8]) -> io::Result<TlsStream<TcpStream>> {
    let mut tls = pki::any_certificate::client_config().map_err(io::Error::other)?;
    tls.alpn_protocols = vec![protocol.to_vec()];
    tokio_rustls::TlsConnector::from(Arc::new(tls)).connect(address.ip().into(), stream).await
}

/// The addresses that the API refuses for endpoints, too.
pub fn is_of_machine(address: IpAddr) -> bool {
    let address = address.to_canonical();
    let is_link_local = match address {
        IpAddr::V4(address) => address.is_link_local(),
        IpAddr::V6(address) => address.is_unicast_link_local(),
    };
    is_link_local || address.is_loopback() || address.is_unspecified()
}

impl tower::Service<Uri> for Dialer {
    type Response = TokioIo<TcpStream>;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, url: Uri) -> Self::Future {
        Box::pin(self.clone().connect_to_url(url))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_bound_socket_has_its_address_and_takes_no_port_until_it_connects() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let source = IpAddr::from([127, 0, 0, 2]);
        let socket = TcpSocket::new_v4().unwrap();
        bind_address(&socket, source).unwrap();
        assert_eq!(socket.local_addr().unwrap().port(), 0);

        let _stream = socket.connect(listener.local_addr().unwrap()).await.unwrap();
        assert_eq!(listener.accept().await.unwrap().1.ip(), source);
    }

    #[tokio::test]
    async fn a_url_of_an_ingress_cannot_reach_the_servers_loopback() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        assert!(Dialer::Endpoints(Arc::default()).connect(address, CONNECT_LIMIT).await.is_ok());
        let refused = Dialer::Outside(Arc::default()).connect(address, OUTSIDE_LIMIT).await.unwrap_err();
        assert_eq!(refused.to_string(), "loopback and link-local addresses are not allowed");
    }
}
