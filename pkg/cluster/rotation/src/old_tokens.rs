//! Finds the pods and Secrets that may still hold a ServiceAccount token of an earlier key.

use apimachinery::meta::ObjectExt as _;
use apimachinery::stored_time::{credible, is_in_future};
use client::{Client, Detail};
use futures::TryStreamExt as _;
use futures::future::BoxFuture;
use k8s_openapi::jiff::Timestamp;
use kube::api::ListParams;
use serde_json::Value;

const PAGE: u32 = 500;
/// The kind, the path and the field selector.
const LISTS: [(&str, &str, &str); 2] = [
    ("Pod", "/api/v1/pods", "status.phase!=Succeeded,status.phase!=Failed,spec.nodeName!="),
    ("Secret", "/api/v1/secrets", "type=kubernetes.io/service-account-token"),
];
/// Kubelets replace a token before it expires, and after a day at the latest. Programs then have to read it again.
const HELD_SECONDS_MAX: i64 = 25 * 3600;

#[derive(Debug, PartialEq, Eq)]
pub struct OldTokenHolder {
    /// `Kind namespace/name`.
    pub name: String,
    /// When it has a new token at the latest, in Unix seconds. Nothing renews the token in a Secret.
    pub renewed_by: Option<i64>,
}

fn time_of(second: u64) -> Timestamp {
    Timestamp::from_second(second.cast_signed()).unwrap_or(Timestamp::MAX)
}

/// The seconds for which a server has surely had a key that is dated `since`.
pub(crate) fn key_age(since: u64, now: Timestamp) -> u64 {
    now.duration_since(credible(time_of(since), now)).as_secs().max(0).cast_unsigned()
}

/// The time since which a server has signed with the present key, in Unix seconds. The age counts only if the date is in the
/// future, because it may be much too low.
pub(crate) fn rotated_at(since: u64, age: u64, now: Timestamp) -> i64 {
    if is_in_future(time_of(since), now) { now.as_second().saturating_sub_unsigned(age) } else { since.cast_signed() }
}

/// The present key has signed all tokens since `rotated`. Both times are in Unix seconds.
pub fn find(admin: &Client, rotated: i64, now: i64) -> BoxFuture<'_, Result<Vec<OldTokenHolder>, kube::Error>> {
    Box::pin(async move {
        let mut holders = Vec::new();
        for (kind, path, fields) in LISTS {
            let mut pages = client::pages(admin, path, ListParams::default().limit(PAGE).fields(fields), Detail::Whole);
            while let Some(page) = pages.try_next().await? {
                holders.extend(page.array_at("items").iter().filter_map(|object| holder(kind, object, rotated, now)));
            }
        }
        Ok(holders)
    })
}

fn holder(kind: &str, object: &Value, rotated: i64, now: i64) -> Option<OldTokenHolder> {
    // A time in the future does not prove that the object is younger than the key.
    let is_younger = |created: Timestamp| {
        created.as_second() > rotated && !is_in_future(created, Timestamp::from_second(now).unwrap_or_default())
    };
    if apimachinery::time::parse(object.meta_str("creationTimestamp")).is_some_and(is_younger) {
        return None;
    }

    let name = format!("{kind} {}/{}", object.namespace(), object.name());
    if kind == "Secret" {
        return Some(OldTokenHolder { name, renewed_by: None });
    }

    let sources = object.array_at("spec/volumes").iter().flat_map(|volume| volume.array_at("projected/sources"));
    let longest = sources.filter_map(|source| source["serviceAccountToken"]["expirationSeconds"].as_i64()).max()?;
    let renewed_by = rotated + longest.min(HELD_SECONDS_MAX);
    (renewed_by > now).then_some(OldTokenHolder { name, renewed_by: Some(renewed_by) })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_key_from_the_future_counts_from_its_first_report() {
        let rotated = |since, on_server, here| rotated_at(since, key_age(since, time_of(on_server)), time_of(here));
        assert_eq!([1000, 5000].map(|now| rotated(9_000_000, now, now)), [1000; 2]);
        assert_eq!(rotated(8000, 1000, 8100), 8000, "the server's clock is the wrong one");
    }

    #[test]
    fn a_pod_holds_an_old_token_until_its_kubelet_must_have_renewed_it() {
        for (kind, lifetime, rotated, now, expected) in [
            ("Pod", Some(3600), 100, 200, Some(Some(3700))),
            ("Pod", Some(3600), 100, 3700, None),
            ("Pod", Some(3600), 59, 200, None),
            ("Pod", Some(9_000_000), 100, 3700, Some(Some(90_100))),
            ("Pod", None, 100, 200, None),
            ("Secret", None, 100, 9_000_000, Some(None)),
            ("Secret", None, 59, 200, None),
        ] {
            let volume = json!({"projected": {"sources": [{"serviceAccountToken": {"expirationSeconds": lifetime}}]}});
            let object =
                json!({"metadata": {"creationTimestamp": "1970-01-01T00:01:00Z"}, "spec": {"volumes": [volume]}});

            let found = holder(kind, &object, rotated, now).map(|holder| holder.renewed_by);
            assert_eq!(found, expected, "{kind} {lifetime:?} {rotated} {now}");
        }
    }
}
