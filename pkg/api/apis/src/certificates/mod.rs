//! Rows of `certificates.k8s.io`. Follows `k8s.io/kubernetes/pkg/apis/certificates`.

mod bundle;
mod pod;
mod request;

use crate::resource::{KindFunctions, ResourceRow};

const GROUP: &str = "certificates.k8s.io";

pub const ROWS: &[ResourceRow] = &[request::ROW, bundle::ROW, pod::ROW];

/// The same resources with their earlier version, which signers written for Kubernetes 1.36 use.
pub const BETA_ROWS: &[ResourceRow] = &[
    ResourceRow { versions: &["v1", "v1beta1"], ..bundle::ROW },
    ResourceRow {
        versions: &["v1", "v1beta1"],
        strategy: KindFunctions { convert: pod::convert, ..pod::ROW.strategy },
        ..pod::ROW
    },
];

#[cfg(test)]
mod tests;
