//! The interface to the process that runs this server, for requests about the servers of the cluster.

use admin_api::servers::ServerList;
use admin_api::store::StoreReport;
use apimachinery::ApiResult;
use async_trait::async_trait;
use serde_json::Value;

/// Implemented by the process that runs this server. Each `Value` is a message of `join::protocol` or `rotation`: these
/// crates are clients of the API, so the API server does not depend on them.
#[async_trait]
pub trait ClusterAdminApi: Send + Sync {
    /// The certificate of the servers' CA, PEM.
    fn authority(&self) -> String;

    /// Proves to a joining machine that this server knows its token. `None` if it does not.
    fn answer_challenge(&self, challenge: &str) -> Option<String>;

    /// The settings that an agent needs.
    fn config(&self) -> Value;

    /// Compares a joining server's settings with the cluster's, and returns the shared settings and keys. The response
    /// contains private keys.
    ///
    /// # Errors
    ///
    /// Lists all differences.
    fn admit(&self, request: &Value) -> ApiResult<Value>;

    /// Adds the server `name` to the members of the store.
    async fn add(&self, name: &str, request: &Value) -> ApiResult<()>;

    /// All members of the store.
    async fn servers(&self) -> ApiResult<ServerList>;

    /// Names of servers that do not respond, if there is no quorum.
    async fn missing(&self) -> Vec<String>;

    /// Whether the process has finished its start: the join tokens are stored, and all commands work.
    fn has_started(&self) -> bool;

    /// Removes the server `name` from the members.
    async fn remove(&self, name: &str) -> ApiResult<()>;

    /// Statistics of the store on all servers.
    async fn store(&self) -> ApiResult<StoreReport>;

    /// The problems that only the servers can find.
    async fn problems(&self) -> Vec<admin_api::problem::Problem>;

    /// The state of certificates and keys on all servers, without anything secret.
    async fn keys(&self) -> ApiResult<Value>;

    /// Begins to replace some of them. [`Self::keys`] shows the progress.
    fn rotate(&self, request: &Value) -> ApiResult<()>;

    /// The cluster's settings and their state on all servers, without anything secret.
    async fn settings(&self) -> ApiResult<Value>;

    /// Checks a change on all servers and stores it. Returns its revision.
    async fn change_settings(&self, request: &Value) -> ApiResult<u64>;

    /// The settings for a joining server. They contain secrets.
    fn settings_to_join(&self) -> Value;

    /// Why clients should not use this server: its state differs from that of the others.
    fn store_problem(&self) -> Option<String>;

    /// Other warnings about the store.
    fn store_warnings(&self) -> Vec<String>;
}
