//! Decides whether the observations of clients are possible. [`register`] checks a single object, [`order`] the
//! revisions of all objects, and [`watch`] the events of watchers. [`client`] makes the requests and records the answers.
//!
//! Each checker has tests with planted errors that it must find.

pub mod client;
pub mod order;
pub mod register;
pub mod watch;
