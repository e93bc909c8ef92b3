//! Which Kubernetes versions work together, by upstream's version skew policy: servers differ by at most one minor
//! version, and an agent is at most three minor versions older than its servers, never newer.
//!
//! [`component_base::release`] has the rule for Coracle's own releases. See <https://kubernetes.io/releases/version-skew-policy/>.

use super::ClusterMismatch;

const SERVER_SKEW: u32 = 1;
const AGENT_SKEW: u32 = 3;

/// Major and minor version of `v1.37.0+coracle0.6.0`.
fn major_minor(version: &str) -> Option<(u32, u32)> {
    let mut parts = version.strip_prefix('v')?.split(['.', '+', '-']);
    Some((parts.next()?.parse().ok()?, parts.next()?.parse().ok()?))
}

/// Checks that a server of version `own` can join servers of version `cluster`.
pub fn check_server(own: &str, cluster: &str) -> Result<(), ClusterMismatch> {
    match (major_minor(own), major_minor(cluster)) {
        (Some((major, a)), Some((other, b))) if major == other && a.abs_diff(b) <= SERVER_SKEW => Ok(()),
        _ => Err(ClusterMismatch::ServerVersion { own: own.to_owned(), cluster: cluster.to_owned() }),
    }
}

/// Checks that an agent of version `own` can join servers of version `servers`.
pub fn check_agent(own: &str, servers: &str) -> Result<(), ClusterMismatch> {
    match (major_minor(own), major_minor(servers)) {
        (Some((major, a)), Some((other, b))) if major == other && a <= b && b - a <= AGENT_SKEW => Ok(()),
        _ => Err(ClusterMismatch::AgentVersion { own: own.to_owned(), servers: servers.to_owned() }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_that_work_together() {
        let cases = [
            ("v1.37.0+coracle0.6.0", "v1.37.2", true, true),
            ("v1.38.0", "v1.37.0", true, false),
            ("v1.36.0", "v1.37.0", true, true),
            ("v1.39.0", "v1.37.0", false, false),
            ("v1.34.0", "v1.37.0", false, true),
            ("v1.33.0", "v1.37.0", false, false),
            ("v2.37.0", "v1.37.0", false, false),
            ("junk", "v1.37.0", false, false),
        ];
        for (own, cluster, server, agent) in cases {
            assert_eq!(check_server(own, cluster).is_ok(), server, "server {own} to {cluster}");
            assert_eq!(check_agent(own, cluster).is_ok(), agent, "agent {own} to {cluster}");
        }
    }
}
