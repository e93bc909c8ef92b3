//! Rows of `networking.k8s.io` and `discovery.k8s.io`. Follows `k8s.io/kubernetes/pkg/apis/networking`.

mod address;
mod endpointslice;
mod ingress;
mod policy;

use crate::resource::ResourceRow;

const GROUP: &str = "networking.k8s.io";

pub const ROWS: &[ResourceRow] = &[ingress::CLASS, ingress::ROW, address::IP, policy::ROW, address::SERVICE_CIDR];

pub const DISCOVERY_ROWS: &[ResourceRow] = &[endpointslice::ROW];

#[cfg(test)]
mod tests;
