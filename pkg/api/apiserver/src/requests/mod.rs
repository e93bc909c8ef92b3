//! The path of every request from the connection to its handler.

mod dispatch;
mod limits;
pub mod peer;
pub mod pipeline;
mod width;
