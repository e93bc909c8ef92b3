//! The paths of the admin API.

/// Joining agents read the cluster's settings here.
pub const CONFIG_PATH: &str = "/v1-coracle/config";
/// Joining servers get the shared settings and keys here, and ask to become members.
pub const SERVERS_PATH: &str = "/v1-coracle/servers";
/// Administrators read and change the cluster's settings here.
pub const SETTINGS_PATH: &str = "/v1-coracle/settings";
/// Joining servers get those settings here, with their secrets.
pub const JOIN_SETTINGS_PATH: &str = "/v1-coracle/servers/join/settings";
/// Administrators read the state of the store here.
pub const STORE_PATH: &str = "/v1-coracle/store";
/// The state of certificates and keys, and their replacement.
pub const KEYS_PATH: &str = "/v1-coracle/keys";
/// The problems that only the servers can find: those of their ports, links, clocks, certificates and manifests.
pub const PROBLEMS_PATH: &str = "/v1-coracle/problems";
/// Anyone may read the certificates of the servers' CA here. Joining machines verify them with the hash in their
/// token.
pub const AUTHORITY_PATH: &str = "/cacerts";
/// Lists, saves and deletes the snapshots of one server. To save one can take long.
pub const SNAPSHOTS_PATH: &str = "/v1-coracle/snapshots";
/// The server checks the backups in its bucket.
pub const BACKUP_CHECK_PATH: &str = "/v1-coracle/snapshots/check";
/// An agent opens its tunnel here.
pub const TUNNEL_PATH: &str = "/v1-coracle/tunnel";
/// A server asks another for a stream to the kubelet that `?node=` names.
pub const TUNNEL_STREAM_PATH: &str = "/v1-coracle/tunnel/stream";
/// A server asks another for the machines at the ends of its tunnels, or with POST to compare those of one node.
pub const TUNNEL_MACHINES_PATH: &str = "/v1-coracle/tunnel/machines";

pub fn server_path(name: &str) -> String {
    format!("{SERVERS_PATH}/{name}")
}

pub fn snapshot_path(name: &str) -> String {
    format!("{SNAPSHOTS_PATH}/{name}")
}
