//! The path of every request from the connection to its handler.

mod auditing;
mod dispatch;
mod freshness;
mod isolation;
pub mod peer;
pub mod pipeline;
mod width;
