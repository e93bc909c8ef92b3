//! Removes tokens that older versions created for every ServiceAccount, once nobody has used them for a year: first it
//! marks them as invalid, and after another year it deletes them.
//! Follows `k8s.io/kubernetes/pkg/controller/serviceaccount`.
//!
//! The API server records the last use of tokens. Without these records, no token is touched.

use std::sync::Arc;
use std::time::Duration;

use apimachinery::stored_time::credible;
use client::{Api, Store, WatchScope, WorkQueue};
use jiff::civil::Date;
use jiff::tz::TimeZone;
use jiff::{Timestamp, ToSpan as _};
use k8s_openapi::api::core::v1::{ConfigMap, Pod, Secret, ServiceAccount};
use kube::api::{DeleteParams, ListParams, Patch, PatchParams, Preconditions};
use serde_json::{Value, json};

use crate::service_account_token::{ACCOUNT, TYPE, annotation, is_meant};
use crate::skeleton::{ControllerContext, ControllerTasks, Error, SyncResult, each, ignore_not_found, is_conflict};

pub const NAME: &str = "legacy-service-account-token-cleaner";
const PERIOD: Duration = Duration::from_hours(24);
const YEAR_DAYS: i32 = 365;
/// Has the day since which uses are recorded.
const TRACKING: &str = "kube-apiserver-legacy-service-account-token-tracking";
const LAST_USED: &str = "kubernetes.io/legacy-token-last-used";
const INVALID_SINCE: &str = "kubernetes.io/legacy-token-invalid-since";

struct LegacyTokenController {
    secrets: Store<Secret>,
    accounts: Store<ServiceAccount>,
    context: ControllerContext,
}

pub async fn run(context: ControllerContext) -> Result<(), Error> {
    let secrets = context.informers.get::<Secret>(WatchScope::all().fields(&format!("type={TYPE}")));
    let accounts = context.informers.get::<ServiceAccount>(WatchScope::all());
    secrets.synced().await;
    accounts.synced().await;
    let queue: WorkQueue<()> = WorkQueue::new(NAME);
    queue.add(());
    let controller = Arc::new(LegacyTokenController {
        secrets: secrets.store(),
        accounts: accounts.store(),
        context: context.clone(),
    });
    let mut tasks = ControllerTasks::new();
    tasks.work_with(NAME, &queue, 1, &controller, |controller, ()| async move {
        controller.sync(controller.context.now()).await
    });
    tasks.run(&context).await
}

/// What happens to a token that nobody uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LegacyTokenAction {
    Mark,
    Delete,
}

fn day_of(time: Timestamp) -> Date {
    time.to_zoned(TimeZone::UTC).date()
}

fn year_ago(now: Timestamp) -> Date {
    day_of(now).saturating_sub(YEAR_DAYS.days())
}

/// Whether a year has passed since this day, or since the controller first saw it in the future.
fn is_over_a_year_ago(day: Date, now: Timestamp) -> bool {
    day.to_zoned(TimeZone::UTC).is_ok_and(|start| day_of(credible(start.timestamp(), now)) < year_ago(now))
}

/// Only tokens that the account lists were created by themselves.
fn find_action(secret: &Secret, account: Option<&ServiceAccount>, now: Timestamp) -> Option<LegacyTokenAction> {
    let label = |name: &str| secret.metadata.labels.as_ref().and_then(|labels| labels.get(name));
    let created = day_of(secret.metadata.creation_timestamp.as_ref()?.0);
    // A day that cannot be read says nothing about the last use.
    let last_used = label(LAST_USED).map(|day| day.parse::<Date>()).transpose().ok()?;
    let mut listed = account?.secrets.iter().flatten().filter_map(|secret| secret.name.as_ref());
    let is_listed = listed.any(|name| Some(name) == secret.metadata.name.as_ref());
    // The API server records no use before the recorded one, so a day in the future may hide daily uses.
    let may_be_used = last_used.is_some_and(|day| day >= year_ago(now));
    if !is_over_a_year_ago(created, now) || may_be_used || !is_listed {
        return None;
    }
    match label(INVALID_SINCE).and_then(|day| day.parse::<Date>().ok()) {
        None => Some(LegacyTokenAction::Mark),
        Some(since) => is_over_a_year_ago(since, now).then_some(LegacyTokenAction::Delete),
    }
}

/// Whether a text occurs anywhere. There are many ways to name a Secret in a pod, and a false hit only keeps a token.
fn contains(value: &Value, text: &str) -> bool {
    match value {
        Value::String(found) => found == text,
        Value::Array(items) => items.iter().any(|item| contains(item, text)),
        Value::Object(fields) => fields.values().any(|field| contains(field, text)),
        _ => false,
    }
}

impl LegacyTokenController {
    async fn sync(&self, now: Timestamp) -> SyncResult {
        if !self.tracked_since().await?.is_some_and(|since| is_over_a_year_ago(since, now)) {
            return Ok(Some(PERIOD));
        }
        let unused = self.secrets.list().into_iter().filter_map(|secret| {
            let namespace = secret.metadata.namespace.as_deref().unwrap_or_default();
            let account = self.accounts.get(namespace, annotation(&secret, ACCOUNT));
            let account = account.filter(|account| is_meant(&secret, account));
            Some((find_action(&secret, account.as_deref(), now)?, secret))
        });
        each(unused.map(|(action, secret)| self.apply(action, secret, day_of(now))).collect()).await?;
        Ok(Some(PERIOD))
    }

    async fn tracked_since(&self) -> Result<Option<Date>, Error> {
        let api: Api<ConfigMap> = Api::namespaced(self.context.client.clone(), "kube-system");
        let map = api.get_opt(TRACKING).await?;
        Ok(map.and_then(|map| map.data?.get("since")?.parse().ok()))
    }

    async fn apply(&self, action: LegacyTokenAction, secret: Arc<Secret>, today: Date) -> Result<(), Error> {
        let metadata = &secret.metadata;
        let name = metadata.name.as_deref().unwrap_or_default();
        let namespace = metadata.namespace.as_deref().unwrap_or_default();
        // The caches do not have the Secrets of pods.
        let pods: Api<Pod> = Api::namespaced(self.context.informers.client().clone(), namespace);
        let pods = serde_json::to_value(pods.list(&ListParams::default()).await?.items)?;
        if contains(&pods, name) {
            return Ok(());
        }
        let api: Api<Secret> = Api::namespaced(self.context.client.clone(), namespace);
        if action == LegacyTokenAction::Mark {
            tracing::info!(secret = %format_args!("{namespace}/{name}"), "marking an unused token as invalid");
            let labels = json!({ INVALID_SINCE: today.to_string() });
            let patch = json!({ "metadata": { "uid": metadata.uid, "labels": labels } });
            return Ok(ignore_not_found(
                api.patch(name, &PatchParams::default(), &Patch::Merge(patch)).unread().await,
            )?);
        }
        tracing::info!(secret = %format_args!("{namespace}/{name}"), "deleting an unused token");
        let preconditions = Preconditions { uid: None, resource_version: metadata.resource_version.clone() };
        let parameters = DeleteParams { preconditions: Some(preconditions), ..DeleteParams::default() };
        match api.delete(name, &parameters).await {
            // Somebody has used it meanwhile.
            Err(error) if is_conflict(&error) => Ok(()),
            deleted => Ok(ignore_not_found(deleted)?),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unused_tokens_are_marked_and_deleted_a_year_later() {
        let now: Timestamp = "2026-06-01T12:00:00Z".parse().unwrap();
        let account: ServiceAccount = serde_json::from_value(json!({ "secrets": [{ "name": "t" }] })).unwrap();
        let other = ServiceAccount::default();
        let used = |day: &str| json!({ LAST_USED: day });
        let marked = |day: &str| json!({ LAST_USED: "2024-01-01", INVALID_SINCE: day });
        for (created, labels, account, expected) in [
            ("2024-01-01", json!({}), Some(&account), Some(LegacyTokenAction::Mark)),
            ("2025-06-01", json!({}), Some(&account), None),
            ("2024-01-01", json!({}), Some(&other), None),
            ("2024-01-01", json!({}), None, None),
            ("2024-01-01", used("2025-05-31"), Some(&account), Some(LegacyTokenAction::Mark)),
            ("2024-01-01", used("2025-06-01"), Some(&account), None),
            ("2024-01-01", used("yesterday"), Some(&account), None),
            ("2024-01-01", marked("2025-06-01"), Some(&account), None),
            ("2024-01-01", marked("2025-05-31"), Some(&account), Some(LegacyTokenAction::Delete)),
            ("2024-01-01", marked("unknown"), Some(&account), Some(LegacyTokenAction::Mark)),
        ] {
            let created = format!("{created}T12:00:00Z");
            let metadata = json!({ "name": "t", "creationTimestamp": created, "labels": labels });
            let secret = serde_json::from_value(json!({ "metadata": metadata })).unwrap();
            assert_eq!(find_action(&secret, account, now), expected, "{created} {labels}");
        }
    }

    #[test]
    fn a_day_in_the_future_begins_the_year_anew_unless_it_is_that_of_a_use() {
        let account: ServiceAccount = serde_json::from_value(json!({ "secrets": [{ "name": "t" }] })).unwrap();
        for (label, expected) in [(INVALID_SINCE, Some(LegacyTokenAction::Delete)), (LAST_USED, None)] {
            let labels = json!({ label: "2090-01-01" });
            let metadata = json!({ "name": "t", "creationTimestamp": "2024-01-01T00:00:00Z", "labels": labels });
            let secret = serde_json::from_value(json!({ "metadata": metadata })).unwrap();
            let actions = ["2026-06-01", "2027-06-01", "2027-06-02"]
                .map(|day| find_action(&secret, Some(&account), format!("{day}T12:00:00Z").parse().unwrap()));
            assert_eq!(actions, [None, None, expected], "{label}");
        }
    }

    #[test]
    fn every_way_to_name_a_secret_counts() {
        let pod = json!({ "spec": { "containers": [{ "envFrom": [{ "secretRef": { "name": "t" } }] }], "n": 1 } });
        assert!(contains(&pod, "t") && !contains(&pod, "secretRef"));
    }
}
