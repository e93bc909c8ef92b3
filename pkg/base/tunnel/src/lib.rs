//! The tunnel through which servers reach the kubelet of an agent that accepts no connections.
//!
//! An agent upgrades one connection to one server. The roles then turn: the server is the HTTP/2 client, and sends one
//! CONNECT for each connection. A stream has no target. It always ends at the agent's kubelet, whose TLS and authorization
//! run inside it. A server without the tunnel asks the other servers, and one passes the stream on, so nothing is stored.
//! Two tunnels with the keys of one node reveal a copied machine: see [`machine`].
//!
//! It must not know API objects, nor what the streams carry. Start reading at [`TunnelHub`], then [`AgentEnd`].

#![cfg_attr(test, allow(clippy::disallowed_methods))]

mod agent_end;
mod hub;
pub mod machine;
mod server_port;
mod stream;
#[cfg(test)]
mod tests;
mod wire;

pub use agent_end::{AgentEnd, MachineStanding};
pub use hub::{TunnelHub, TunnelOwner};
pub use server_port::ServerConnector;
pub use wire::{Error, PROTOCOL};
