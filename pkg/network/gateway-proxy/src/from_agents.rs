//! Connections that agents and restarting servers forward to the gateway, and the greeting with which each of them begins.
//!
//! The greeting is a zero byte, its length in two bytes, and the client's address as text, signed with the agent's key.
//! The PROXY protocol would have to trust the agent's address, which the connections of its pods have too. The gateway
//! answers with one byte before the client's data follows, so the agent can still turn to another server.

use std::collections::HashMap;
use std::io;
use std::net::IpAddr;

use component_base::Shutdown;
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::origin::ClientConnection;

const PURPOSE: &str = "coracle ingress on agents";
/// Neither HTTP, TLS nor the PROXY protocol begins with this.
pub(crate) const FIRST_BYTE: u8 = 0;
const GREETING_MAX: u16 = 16 << 10;
/// An agent that stops sends this instead of an address.
const LEAVING: &str = "leaving";
const REFUSED: u8 = 0;
/// Gateways of version 0.6.0 also answer 1, and their agents would then pass clients on without their addresses.
const ACCEPTED: u8 = 2;

#[derive(Debug, thiserror::Error)]
pub enum GreetingError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Signature(#[from] pki::Error),
    #[error("{0} is no node that may forward connections")]
    NoNode(String),
    #[error("the greeting is invalid")]
    Invalid,
    #[error("it refuses this node, and its log says why")]
    Refused,
    #[error("it does not take the connections of agents")]
    Unexpected,
}

/// What an agent tells a gateway.
#[derive(Clone, Copy, Debug)]
pub enum Greeting {
    Client(IpAddr),
    /// The gateway should send the clients of this agent's open connections away.
    Leaving,
}

impl Greeting {
    pub fn sign(self, identity: &pki::TlsIdentity) -> Result<Vec<u8>, GreetingError> {
        let text = match self {
            Self::Client(address) => address.to_canonical().to_string(),
            Self::Leaving => LEAVING.to_owned(),
        };
        let signed = identity.sign(PURPOSE, text.as_bytes())?;
        let length = u16::try_from(signed.len()).map_err(|_| GreetingError::Invalid)?;
        Ok([&[FIRST_BYTE], &length.to_be_bytes()[..], &signed].concat())
    }

    fn parse(text: &[u8]) -> Option<Self> {
        match str::from_utf8(text).ok()? {
            LEAVING => Some(Self::Leaving),
            address => address.parse().ok().map(Self::Client),
        }
    }
}

/// Sends a signed greeting.
pub async fn greet(server: &mut TcpStream, greeting: &[u8]) -> Result<(), GreetingError> {
    server.write_all(greeting).await?;
    match server.read_u8().await? {
        1..=ACCEPTED => Ok(()),
        REFUSED => Err(GreetingError::Refused),
        _ => Err(GreetingError::Unexpected),
    }
}

/// The gateway's side.
pub struct AgentGate {
    verifier: pki::ClientVerifier,
    /// Says whether a node of this name may forward connections. The certificate of a removed node stays valid.
    has_node: Box<dyn Fn(&str) -> bool + Send + Sync>,
    /// For each agent, the signal that it is leaving.
    departures: Mutex<HashMap<String, Shutdown>>,
}

impl AgentGate {
    pub fn new(verifier: pki::ClientVerifier, has_node: impl Fn(&str) -> bool + Send + Sync + 'static) -> Self {
        Self { verifier, has_node: Box::new(has_node), departures: Mutex::default() }
    }

    /// If the connection begins with a greeting, answers it and changes `origin` to what it says.
    pub(crate) async fn admit(
        &self,
        stream: &mut TcpStream,
        origin: &mut ClientConnection,
    ) -> Result<(), GreetingError> {
        let mut first = [!FIRST_BYTE];
        stream.peek(&mut first).await?;
        if first != [FIRST_BYTE] {
            return Ok(());
        }

        let mut head = [0; 3];
        stream.read_exact(&mut head).await?;
        let length = Some(u16::from_be_bytes([head[1], head[2]])).filter(|length| *length <= GREETING_MAX);
        let mut signed = vec![0; length.ok_or(GreetingError::Invalid)?.into()];
        stream.read_exact(&mut signed).await?;

        let outcome = self.follow(&signed, origin);
        stream.write_u8(if outcome.is_ok() { ACCEPTED } else { REFUSED }).await?;
        outcome
    }

    fn follow(&self, signed: &[u8], origin: &mut ClientConnection) -> Result<(), GreetingError> {
        let (sender, text) = self.verifier.verify_signed(PURPOSE, signed)?;
        let is_in_group = sender.organizations.iter().any(|group| group == "system:nodes");
        let node = sender.common_name.strip_prefix("system:node:");
        let Some(node) = node.filter(|node| is_in_group && (self.has_node)(node)) else {
            return Err(GreetingError::NoNode(sender.common_name));
        };

        let mut departures = self.departures.lock();
        match Greeting::parse(text).ok_or(GreetingError::Invalid)? {
            Greeting::Leaving => departures.remove(node).iter().for_each(Shutdown::trigger),
            Greeting::Client(address) => {
                if !departures.contains_key(node) {
                    departures.retain(|name, _| (self.has_node)(name));
                }
                origin.client = address;
                origin.local = None;
                origin.agent_departure = Some(departures.entry(node.to_owned()).or_default().clone());
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use pki::{CertificateAuthority, TlsIdentity};
    use tokio::net::TcpListener;

    use super::*;
    use crate::site::ListenerAddress;

    const CLIENT: Greeting = Greeting::Client(IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 7)));

    fn gate(authority: &CertificateAuthority) -> AgentGate {
        let verifier = pki::ClientVerifier::new(pki::tls::roots([authority.cert()]).unwrap());
        AgentGate::new(verifier, |node| node != "removed")
    }

    fn signed(greeting: Greeting, authority: &CertificateAuthority, user: &str, group: &str) -> Vec<u8> {
        greeting.sign(&TlsIdentity::new(&authority.issue_client(user, &[group]).unwrap()).unwrap()).unwrap()
    }

    /// Returns the connection as the gateway sees it, and the bytes that are left for it to read.
    async fn admit(gate: &AgentGate, sent: &[u8]) -> Option<(ClientConnection, String)> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut agent = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (mut stream, peer) = listener.accept().await.unwrap();
        agent.write_all(&[sent, b"GET /"].concat()).await.unwrap();
        agent.shutdown().await.unwrap();

        let mut origin = ClientConnection::new(peer.ip(), ListenerAddress::shared(80), false);
        gate.admit(&mut stream, &mut origin).await.ok()?;
        let mut rest = String::new();
        stream.read_to_string(&mut rest).await.unwrap();
        Some((origin, rest))
    }

    #[tokio::test]
    async fn only_a_node_of_the_cluster_names_a_client() {
        let [own, other] = ["own", "other"].map(|name| CertificateAuthority::generate(name).unwrap());
        for (sent, expected) in [
            (Vec::new(), Some("127.0.0.1 GET /")),
            (signed(CLIENT, &own, "system:node:a", "system:nodes"), Some("192.0.2.7 GET /")),
            (signed(CLIENT, &other, "system:node:a", "system:nodes"), None),
            (signed(CLIENT, &own, "system:node:removed", "system:nodes"), None),
            (signed(CLIENT, &own, "system:node:a", "editors"), None),
            (signed(CLIENT, &own, "alice", "system:nodes"), None),
            (b"\0\0\x09192.0.2.7".to_vec(), None),
            (b"\0\xff\xff".to_vec(), None),
        ] {
            let seen = admit(&gate(&own), &sent).await.map(|(origin, rest)| format!("{} {rest}", origin.client));
            assert_eq!(seen.as_deref(), expected, "{}", sent.escape_ascii());
        }
    }

    #[tokio::test]
    async fn a_farewell_concerns_only_the_open_connections_of_its_agent() {
        let authority = CertificateAuthority::generate("own").unwrap();
        let gate = gate(&authority);
        let mut departures = Vec::new();
        for (node, greeting) in [("a", CLIENT), ("b", CLIENT), ("a", Greeting::Leaving), ("a", CLIENT)] {
            let sent = signed(greeting, &authority, &format!("system:node:{node}"), "system:nodes");
            departures.extend(admit(&gate, &sent).await.unwrap().0.agent_departure);
        }
        assert_eq!(Vec::from_iter(departures.iter().map(Shutdown::is_triggered)), [true, false, false]);
    }
}
