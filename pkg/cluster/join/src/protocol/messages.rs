//! The messages, as JSON.

use std::net::IpAddr;

use component_base::release::{Release, TooOld};
use families::{HasFamily, PerFamily};
use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use timeline::Timeline;

use super::settings::SharedSettings;
use super::{CLOCK_SKEW_MAX, ClusterMismatch, version_skew};

/// What an agent must know about the cluster. Agents keep it on disk, to start without a server.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ClusterInfo {
    #[serde(flatten)]
    pub ranges: ClusterRanges,
    /// The ranges of the other address family, in dual-stack clusters.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secondary: Option<ClusterRanges>,
    pub cluster_domain: String,
    pub flannel_backend: String,
    /// The parts that all agents leave out.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub disabled: Vec<String>,
    /// Whether nodes share their images.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub embedded_registry: bool,
    /// The networks outside of the cluster that may reach pods and cluster IPs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub routed_networks: Vec<IpNet>,
    /// The cluster is a rehearsal that nobody has opened. Only a server keeps its pods in, so no agent may run.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_confined: bool,
    /// The CAs of the clients that may call the kubelet, PEM. The first one signs.
    pub client_ca: String,
    /// The same for servers. An agent's saved file may lack it until a server has answered.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub server_ca: String,
    /// See [`pki::KeySet::admin_epoch`].
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub admin_epoch: String,
    /// The servers' version, such as `v1.37.0+coracle0.7.0`. Release 0.6 leaves out the second half.
    pub version: String,
    /// The server's time, in Unix seconds.
    pub time: u64,
}

/// The ranges of one address family.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ClusterRanges {
    pub cluster_cidr: IpNet,
    pub service_cidr: IpNet,
    pub cluster_dns: IpAddr,
}

impl ClusterInfo {
    /// A value of the ranges, for each address family of the cluster.
    pub fn per_family<T: HasFamily>(&self, value: impl Fn(&ClusterRanges) -> T) -> PerFamily<T> {
        let secondary = self.secondary.as_ref().map(&value);
        PerFamily::new(value(&self.ranges), secondary).unwrap_or_else(|| value(&self.ranges).into())
    }

    /// Checks that an agent of version `own`, whose clock shows `now`, can join.
    pub fn check_agent(&self, own: &str, now: u64) -> Result<(), ClusterMismatch> {
        let skew = now.abs_diff(self.time);
        if skew > CLOCK_SKEW_MAX {
            let side = if now > self.time { "ahead of" } else { "behind" };
            return Err(ClusterMismatch::Clock { seconds: skew, side });
        }
        version_skew::check_agent(own, &self.version)
    }

    /// Checks an agent's own `--flannel-backend`, if it has one.
    pub fn check_backend(&self, own: Option<&str>) -> Result<(), ClusterMismatch> {
        let cluster = &self.flannel_backend;
        match own {
            Some(own) if own != cluster => {
                Err(ClusterMismatch::Backend { own: own.to_owned(), cluster: cluster.clone() })
            }
            _ => Ok(()),
        }
    }
}

/// The answer to a machine that asks about the cluster.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ClusterInfoResponse {
    #[serde(flatten)]
    pub cluster: ClusterInfo,
    #[serde(rename = "lineage")]
    pub timeline: ClusterTimeline,
    /// The number of voting servers.
    pub voters: usize,
}

/// The fields of a [`ClusterInfoResponse`] that tell the server's release. Every release has the first.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ReleaseSigns {
    version: String,
    /// Only release 0.6 sends it. Like the earlier ones, it does not name itself in `version`.
    has_applications: Option<bool>,
}

impl ReleaseSigns {
    pub(crate) fn check(&self, server: String) -> Result<(), TooOld> {
        if self.has_applications.is_none() && !self.version.contains('+') {
            return Err(TooOld(server));
        }
        Release::of_peer(&self.version).check(server)
    }
}

/// Identifies the cluster to servers that may belong to another one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterTimeline {
    pub cluster: Option<u64>,
    /// The ids that the cluster had before it was restored or reset.
    pub earlier: Vec<u64>,
    /// The ids of its servers; empty if there is no leader.
    pub members: Vec<u64>,
}

impl ClusterTimeline {
    pub fn timeline(&self) -> Option<Timeline> {
        Some(Timeline::new(self.cluster?, &self.earlier))
    }
}

/// A server asks for the keys that all servers of the cluster share.
#[derive(Debug, Serialize, Deserialize)]
pub struct KeysRequest {
    pub name: String,
    /// As in [`ClusterInfo::version`].
    pub version: String,
    /// The server's time, in Unix seconds.
    pub time: u64,
    pub settings: SharedSettings,
    /// The hash of its `--agent-token`, if it was given one.
    #[serde(default)]
    pub agent_token: Option<String>,
}

/// The shared keys, as file names and contents. Only machines with the server token get them, whatever roles allow, and
/// they are never kept in the store.
#[derive(Serialize, Deserialize)]
pub struct SharedKeys {
    pub files: Vec<(String, String)>,
}

/// A server with an empty store asks to become a member.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct MemberRequest {
    pub id: u64,
    /// `host:port` on which other servers reach it.
    pub address: String,
    /// It wants no vote.
    #[serde(default, rename = "nonVoting", skip_serializing_if = "std::ops::Not::not")]
    pub non_voting: bool,
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn info(time: u64) -> ClusterInfo {
        let text = json!({
            "clusterCidr": "10.42.0.0/16", "serviceCidr": "10.43.0.0/16", "clusterDns": "10.43.0.10",
            "clusterDomain": "cluster.local", "flannelBackend": "vxlan", "clientCa": "pem", "version": "v1.37.0",
            "time": time,
        });
        serde_json::from_value(text).expect("cluster info")
    }

    #[test]
    fn the_response_has_the_fields_of_the_last_release() {
        let timeline = ClusterTimeline { cluster: Some(u64::MAX), earlier: vec![1], members: vec![2] };
        let response = ClusterInfoResponse { cluster: info(5), timeline, voters: 3 };
        let response = serde_json::to_value(response).expect("JSON");
        let mut expected = serde_json::to_value(info(5)).expect("JSON");
        expected["lineage"] = json!({ "cluster": u64::MAX, "earlier": [1], "members": [2] });
        expected["voters"] = json!(3);
        assert_eq!(response, expected);
        let read: ClusterInfoResponse = serde_json::from_value(response).expect("read back");
        assert_eq!((read.timeline.cluster, read.cluster.time), (Some(u64::MAX), 5));
    }

    #[test]
    fn a_server_is_too_old_by_its_version_or_by_a_missing_field() {
        for (response, passes) in [
            (json!({ "version": "v1.37.0", "hasApplications": false }), true),
            (json!({ "version": component_base::version::git_version() }), true),
            (json!({ "version": "v1.37.0", "voters": 3 }), false),
            (json!({ "version": "v1.37.0+coracle0.5.0" }), false),
        ] {
            let signs = ReleaseSigns::deserialize(&response).expect("signs");
            assert_eq!(signs.check("a".to_owned()).is_ok(), passes, "{response}");
        }
    }

    #[test]
    fn the_primary_ranges_of_a_dual_stack_cluster_keep_their_place() {
        let mut info = info(5);
        let single = serde_json::to_value(&info).expect("JSON");
        let v6 = json!({ "clusterCidr": "fd42::/56", "serviceCidr": "fd43::/112", "clusterDns": "fd43::a" });
        info.secondary = Some(serde_json::from_value(v6.clone()).expect("ranges"));
        let mut expected = single;
        expected["secondary"] = v6;
        assert_eq!(serde_json::to_value(&info).expect("JSON"), expected);
        let read: ClusterInfo = serde_json::from_value(expected).expect("read back");
        assert_eq!(read.per_family(|ranges| ranges.cluster_cidr).to_string(), "10.42.0.0/16,fd42::/56");
    }

    #[test]
    fn an_agent_needs_the_right_time_version_and_backend() {
        let own = "v1.37.0+coracle0.6.0";
        info(1000).check_agent(own, 1300).expect("the skew is allowed");
        for (time, now, version, expected) in [
            (1000, 1301, own, "301 s ahead of the server's"),
            (1301, 1000, own, "301 s behind the server's"),
            (1000, 1000, "v1.38.0", "not be newer"),
        ] {
            let error = info(time).check_agent(version, now).expect_err("refused").to_string();
            assert!(error.contains(expected), "{error}");
        }
        assert!(info(0).check_backend(None).is_ok() && info(0).check_backend(Some("vxlan")).is_ok());
        assert!(info(0).check_backend(Some("host-gw")).is_err());
    }
}
