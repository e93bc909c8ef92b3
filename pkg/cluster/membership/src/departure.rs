//! Whether a server may set its data aside and join another cluster.
//!
//! An address says little about who answers there: a reinstalled server may have founded an empty cluster with the same
//! token. A server that joined it would take the applications out of service.

use std::io;
use std::net::{IpAddr, ToSocketAddrs as _};
use std::path::Path;

use component_base::files;
use join::protocol::ClusterTimeline;
use pki::JoinToken;
use raft::offline::StoreOwner;

/// A move of a server from the cluster of its data to another one.
#[derive(Clone, Copy)]
pub struct Departure<'a> {
    pub own: &'a StoreOwner,
    /// True in any doubt.
    pub has_applications: bool,
    pub destination: &'a ClusterTimeline,
    pub destination_has_applications: bool,
    /// The user has named a cluster that [`is_distinct`].
    pub is_chosen: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DepartureError {
    #[error("that cluster shows no applications, but this server's data has some")]
    NoApplications,
    #[error("that cluster has the data from before this server's cluster was reset or restored")]
    OlderTimeline,
    #[error("this server's cluster works, and one of its machines has founded that cluster after it lost its data")]
    ReinstalledPeer,
}

impl Departure<'_> {
    pub fn check(self) -> Result<(), DepartureError> {
        let Some(theirs) = self.destination.cluster else { return Ok(()) };
        if self.own.earlier.contains(&theirs) {
            return Err(DepartureError::OlderTimeline);
        }

        // Somebody has chosen the contents of a restored cluster, even if it is empty.
        let is_new = self.own.cluster != Some(theirs) && self.destination.earlier.is_empty();
        let is_empty = is_new && !self.destination_has_applications;
        if is_empty && self.has_applications && !self.is_chosen { Err(DepartureError::NoApplications) } else { Ok(()) }
    }
}

/// Whether the two clusters are timelines of one.
pub fn are_related(own: &StoreOwner, other: &ClusterTimeline) -> bool {
    let mut ours = own.cluster.iter().chain(&own.earlier);
    ours.any(|id| other.cluster == Some(*id) || other.earlier.contains(id))
}

/// Whether the cluster at `url` cannot be mistaken for that of the data directory: it has another token, and it is on none
/// of the machines of `peers`, which are the addresses of the other servers.
pub fn is_distinct(data_dir: &Path, peers: &[String], url: &str, token: &str) -> io::Result<bool> {
    Ok(has_own_secret(data_dir, token)? == Some(false) && !is_on_peer(peers, url))
}

/// Whether an unrelated cluster at `url` has the token of the data directory, and is on the machine of one of its `peers`.
pub fn is_of_reinstalled_peer(data_dir: &Path, peers: &[String], url: &str, token: &str) -> io::Result<bool> {
    Ok(has_own_secret(data_dir, token)? == Some(true) && is_on_peer(peers, url))
}

/// `None` if a token is missing or malformed.
fn has_own_secret(data_dir: &Path, token: &str) -> io::Result<Option<bool>> {
    let own = files::read_text(data_dir.join("server/token"))?;
    Ok(own.and_then(|own| Some(JoinToken::parse(&own).ok()?.secret == JoinToken::parse(token).ok()?.secret)))
}

fn is_on_peer(peers: &[String], url: &str) -> bool {
    let machine = resolve(&join::server_address(url).unwrap_or_default());
    peers.iter().flat_map(|peer| resolve(peer)).any(|ip| machine.contains(&ip))
}

fn resolve(address: &str) -> Vec<IpAddr> {
    address.to_socket_addrs().into_iter().flatten().map(|found| found.ip()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn applications_leave_only_for_applications_or_by_choice() {
        let own = StoreOwner { member: 1, cluster: Some(7), earlier: vec![6] };
        let cluster = |id, earlier: &[u64]| ClusterTimeline {
            cluster: Some(id),
            earlier: earlier.to_vec(),
            ..ClusterTimeline::default()
        };
        let [same, older, newer, other] = [cluster(7, &[6]), cluster(6, &[]), cluster(8, &[7, 6]), cluster(9, &[])];
        let accident = Departure {
            own: &own,
            has_applications: true,
            destination: &other,
            destination_has_applications: false,
            is_chosen: false,
        };

        assert_eq!(accident.check(), Err(DepartureError::NoApplications));
        let back = Departure { destination: &older, destination_has_applications: true, is_chosen: true, ..accident };
        assert_eq!(back.check(), Err(DepartureError::OlderTimeline));

        assert_eq!(Departure { is_chosen: true, ..accident }.check(), Ok(()));
        assert_eq!(Departure { has_applications: false, ..accident }.check(), Ok(()));
        assert_eq!(Departure { destination_has_applications: true, ..accident }.check(), Ok(()));
        assert_eq!(Departure { destination: &same, ..accident }.check(), Ok(()));
        assert_eq!(Departure { destination: &newer, ..accident }.check(), Ok(()));
    }

    #[test]
    fn a_cluster_with_the_same_token_or_on_the_machine_of_a_peer_is_not_distinct() {
        let dir = tempfile::tempdir().unwrap();
        let peers = ["192.0.2.1:2380".to_owned()];
        assert!(
            !is_distinct(dir.path(), &peers, "https://192.0.2.9:6443", "other").unwrap(),
            "the own token is unknown"
        );

        std::fs::create_dir(dir.path().join("server")).unwrap();
        std::fs::write(dir.path().join("server/token"), format!("K10{}::server:own\n", "a".repeat(64))).unwrap();
        assert!(is_distinct(dir.path(), &peers, "https://192.0.2.9:6443", "other").unwrap());
        assert!(
            !is_distinct(dir.path(), &peers, "https://192.0.2.9:6443", &format!("K10{}::server:own", "b".repeat(64)))
                .unwrap()
        );
        assert!(!is_distinct(dir.path(), &peers, "https://192.0.2.1:6443", "other").unwrap());

        for (host, token, expected) in [(1, "own", true), (1, "other", false), (9, "own", false)] {
            let url = format!("https://192.0.2.{host}:6443");
            assert_eq!(is_of_reinstalled_peer(dir.path(), &peers, &url, token).unwrap(), expected, "{url} {token}");
        }
    }

    #[test]
    fn an_unreadable_token_gives_no_verdict() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(dir.path().join("server/token")).unwrap();
        for verdict in [is_distinct, is_of_reinstalled_peer] {
            let error = verdict(dir.path(), &[], "https://192.0.2.1:6443", "own").unwrap_err();
            assert!(error.to_string().contains("server/token"), "{error}");
        }
    }
}
