//! Lets several servers act as one: a request first waits until this server has every write that any server acknowledged.
//!
//! Tokens, roles, definitions, namespaces, quotas, webhooks and defaults are all read from this server's copy of the
//! store. Without the wait, a client could revoke a role or add a policy through one server, and still pass on the next.
//! Concurrent requests share one question to the leader, and a single server asks nobody.

use std::time::Duration;

use apimachinery::ApiResult;
use tokio::time::{Instant, timeout, timeout_at};

use super::dispatch;
use crate::http::limits;
use crate::http::path::RequestInfo;
use crate::http::query::QueryParameters;
use crate::state::ServerState;

/// How long a request waits that also works without a quorum.
const PATIENCE: Duration = Duration::from_secs(2);

/// How much a request depends on the newest state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FreshnessNeed {
    Nothing,
    /// Without a quorum, the last known state will do.
    Preferred,
    Read,
    Write,
}

impl FreshnessNeed {
    /// `is_loop`: the caller is a loop of this process.
    pub fn of(info: &RequestInfo<'_>, query: &QueryParameters<'_>, is_loop: bool) -> Self {
        if matches!(info.group, "authentication.k8s.io" | "authorization.k8s.io") {
            // Even a loop asks these for somebody else.
            return Self::Preferred;
        }
        // A loop has learned all that it knows from this server. Probes must answer at once.
        if is_loop || dispatch::is_probe(info.path) {
            return Self::Nothing;
        }
        let names_a_state = !query.get("resourceVersion").is_empty() || !query.get("continue").is_empty();
        match info.verb {
            _ if !info.is_resource || info.is_long_running() => Self::Preferred,
            "get" | "list" if names_a_state => Self::Preferred,
            "get" | "list" => Self::Read,
            _ => Self::Write,
        }
    }
}

/// Returns whether this server has caught up. An error means that the request must not use the store.
pub async fn catch_up(server: &ServerState, need: FreshnessNeed, deadline: Option<Instant>) -> ApiResult<bool> {
    let registry = &server.config.registry;
    let wait = async {
        match need {
            FreshnessNeed::Nothing => Ok(false),
            FreshnessNeed::Preferred if server.readiness.is_cut_off() => Ok(false),
            FreshnessNeed::Preferred => Ok(matches!(timeout(PATIENCE, registry.catch_up()).await, Ok(Ok(true)))),
            FreshnessNeed::Read => registry.catch_up().await,
            // The store waits twice as long for a leader before it gives up a write.
            FreshnessNeed::Write => match registry.catch_up().await {
                Err(_) => registry.catch_up().await,
                caught_up => caught_up,
            },
        }
    };
    match deadline {
        Some(deadline) => timeout_at(deadline, wait).await.unwrap_or_else(|_| Err(limits::overdue())),
        None => wait.await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_writes_and_consistent_reads_need_a_quorum() {
        for (method, path, query, of_client, of_loop) in [
            ("POST", "/api/v1/namespaces/a/pods", "", FreshnessNeed::Write, FreshnessNeed::Nothing),
            ("POST", "/api/v1/namespaces/a/serviceaccounts/b/token", "", FreshnessNeed::Write, FreshnessNeed::Nothing),
            ("DELETE", "/api/v1/namespaces/a/pods", "resourceVersion=0", FreshnessNeed::Write, FreshnessNeed::Nothing),
            ("GET", "/api/v1/pods", "", FreshnessNeed::Read, FreshnessNeed::Nothing),
            ("GET", "/api/v1/pods", "resourceVersion=0", FreshnessNeed::Preferred, FreshnessNeed::Nothing),
            ("GET", "/api/v1/pods", "watch=1", FreshnessNeed::Preferred, FreshnessNeed::Nothing),
            ("POST", "/api/v1/namespaces/a/pods/b/exec", "", FreshnessNeed::Preferred, FreshnessNeed::Nothing),
            (
                "POST",
                "/apis/authentication.k8s.io/v1/tokenreviews",
                "",
                FreshnessNeed::Preferred,
                FreshnessNeed::Preferred,
            ),
            ("GET", "/apis", "", FreshnessNeed::Preferred, FreshnessNeed::Nothing),
            ("GET", "/v1-coracle/config", "", FreshnessNeed::Preferred, FreshnessNeed::Nothing),
            ("GET", "/livez", "", FreshnessNeed::Nothing, FreshnessNeed::Nothing),
        ] {
            let method = method.parse().unwrap();
            let query = QueryParameters::parse(query);
            let info = RequestInfo::parse(&method, path, &query);
            assert_eq!(
                [false, true].map(|is_loop| FreshnessNeed::of(&info, &query, is_loop)),
                [of_client, of_loop],
                "{path}"
            );
        }
    }
}
