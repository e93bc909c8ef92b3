//! The path of every request from the connection to its handler.

mod auditing;
mod dispatch;
mod freshness;
mod isolation;
mod limits;
pub mod memory;
pub mod peer;
pub mod pipeline;
mod width;
