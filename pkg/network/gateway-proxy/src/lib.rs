//! The data path of the gateway: listeners, the table of routes, and the way of a request to an endpoint. It is a crate
//! of its own because it is optimised for speed, which takes twice as long to compile.
//!
//! It must not know informers, nor write to the API. Start reading at [`routes`] (pure: request → rule), then [`proxy`],
//! which handles a request.

pub mod affinity;
pub mod annotation_reader;
pub mod backend;
pub mod canary;
pub mod certificates;
pub mod client_limits;
mod connection;
pub mod cors;
pub mod dialect;
pub mod dialer;
pub mod external_auth;
pub mod filters;
pub mod from_agents;
pub mod guard;
pub mod headers;
pub mod hosts;
mod http1_pool;
mod http2_pool;
pub mod ingress_hosts;
mod lenient_stream;
pub mod listener;
pub mod locations;
pub mod metrics;
pub mod notices;
mod origin;
pub mod owner;
mod passthrough;
pub mod passwords;
pub mod patterns;
pub mod ports;
pub mod protections;
pub mod proxy;
mod proxy_protocol;
pub mod ranges;
mod refusal;
mod request_body;
mod response_body;
pub mod rewrites;
pub mod routes;
pub mod rule;
mod shares;
pub mod site;
pub mod snippets;
pub mod table;
pub mod target;
pub mod to_servers;
pub mod traefik_routers;
mod transport;
pub mod trusted_proxies;
pub mod types;
pub mod unread;
pub mod variables;
pub mod wildcards;

pub const HTTP_PORT: u16 = 80;
pub const HTTPS_PORT: u16 = 443;

/// The paths of ACME challenges, the gateway's own or those of cert-manager's solver. An authority asks there over HTTP and without a password.
pub const ACME_CHALLENGE: &str = "/.well-known/acme-challenge/";
