//! HTTP without Kubernetes semantics: bodies, paths, queries, content negotiation, responses.

pub mod accept;
pub mod body;
pub mod compress;
pub mod limits;
pub mod negotiate;
pub mod path;
pub mod query;
pub mod received;
pub mod respond;
pub mod warnings;
