//! The API server: authentication, authorization, decoding, admission, registry, encoding; discovery, OpenAPI, watches,
//! and streams to kubelets.
//!
//! It must not know redb, openraft, or any kind except those with their own endpoints. Start reading at [`Server`],
//! then `requests` (the path of every request) and `resource` (the handlers for resources).
//!
//! Modules only import from those below them in this list:
//!
//! - `server`: assembles the rest
//! - `connections`: TLS, connection limits, stalled clients
//! - `requests`: from the connection to the handler
//! - `admit`: the admission chain; `controllers`: objects that the server maintains
//! - `resource` and `nonresource`: request handlers
//! - `stream`: requests that kubelets, pods and aggregated servers answer
//! - `state`: the running server, and the context of a request
//! - `catalogue`: custom kinds, aggregated APIs, and the documents that describe all kinds
//! - `outbound`: connections to other servers; `reader`: the store, as authentication and admission read it
//! - `http`: bodies, paths, queries, content negotiation; `lanes`: threads and memory for expensive requests

#![cfg_attr(test, allow(clippy::disallowed_methods))]

mod admit;
mod catalogue;
mod connections;
mod controllers;
mod http;
mod lanes;
mod memory;
mod nonresource;
mod outbound;
pub mod reader;
mod requests;
mod resource;
mod server;
mod state;
mod stream;

pub use crate::http::body::{BoxError, RequestBody, ResponseBody};
pub use admit::ChainHook;
pub use connections::ConnectionLimits;
pub use controllers::SELECTOR as SERVER_LEASES;
pub use memory::ProcessMemory;
pub use outbound::{KubeletDialer, OutboundClient, webhook_path};
pub use requests::pipeline::RepairRequest;
pub use server::{InProcess, Server};
pub use state::joining::ClusterAdminApi;
pub use state::{ClientAuthorities, Config, MetricsComponent, snapshots};
