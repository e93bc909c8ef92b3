//! Tests beyond upstream's conformance tests: custom kinds, failing webhooks, details of volumes, autoscaling, and
//! sequences of requests that several servers must answer as one.

pub mod autoscaling;
pub mod broken_conversions;
pub mod broken_webhooks;
pub mod custom_life;
pub mod looked_after;
pub mod made_volumes;
pub mod next_request;
pub mod node_ports;

use crate::Test;

/// All of them. They have no row in the table.
pub fn all() -> impl Iterator<Item = Test> {
    [
        autoscaling::TESTS,
        broken_conversions::TESTS,
        broken_webhooks::TESTS,
        custom_life::TESTS,
        looked_after::TESTS,
        made_volumes::TESTS,
        next_request::TESTS,
        node_ports::TESTS,
    ]
    .into_iter()
    .flatten()
    .copied()
}
