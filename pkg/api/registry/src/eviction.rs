//! `pods/eviction`: a deletion that respects disruption budgets.
//! See <https://kubernetes.io/docs/concepts/scheduling-eviction/api-eviction/>.

use apimachinery::labels::LabelSelector;
use apimachinery::meta::{ObjectExt as _, object_mut};
use apimachinery::status::{StatusCause, StatusDetails};
use apimachinery::{ApiError, ApiResult};
use serde_json::{Value, json};
use storage::StoredObject;

use crate::call::{DeleteOptions, NoAdmission, WriteCall};
use crate::delete::readable;
use crate::errors::flatten;
use crate::pods::set_condition;
use crate::{Registry, forms};

/// Maximum number of evictions per budget that its controller has not processed yet.
const DISRUPTED_PODS_MAX: usize = 2000;

/// Attempts for a pod that changes during the eviction.
const ATTEMPTS: u32 = 20;

impl Registry {
    /// Evicts the pod that `call` names, if its disruption budget allows. The caller has the Eviction admitted first;
    /// admission does not see the deletion.
    pub async fn evict(&self, call: &WriteCall<'_>, options: &DeleteOptions) -> ApiResult<()> {
        if options.only_unreadable {
            return Err(readable(call));
        }
        for attempt in 1.. {
            match self.evict_as_seen(call, options).await {
                // The pod has changed since the check: check again.
                Err(error) if error.reason() == "Conflict" && options.is_open() && attempt < ATTEMPTS => {}
                done => return done,
            }
        }
        unreachable!("the loop ends by returning")
    }

    async fn evict_as_seen(&self, call: &WriteCall<'_>, options: &DeleteOptions) -> ApiResult<()> {
        let pod = self.get(call.resource, call.namespace, call.name)?.decode();
        let mut options = options.clone();
        if !is_free_to_go(&pod) {
            self.ask_budget(call, &pod).await?;
        } else if pod.str_at("status/phase") == "Pending" && options.resource_version.is_none() {
            // If it becomes ready in the meantime, its budget applies.
            options.resource_version = Some(pod.resource_version().to_owned());
        }
        let deletion =
            WriteCall { subresource: "", admission: &NoAdmission, warnings: std::sync::Mutex::default(), ..*call };
        let mark = |pod: &mut Value| {
            set_condition(
                pod,
                json!({
                    "type": "DisruptionTarget", "status": "True", "lastProbeTime": null,
                    "reason": "EvictionByEvictionAPI", "message": "Eviction API: evicting",
                }),
            );
            Ok(())
        };
        self.delete_changed(&deletion, &options, &mark).await.map(drop)
    }

    async fn ask_budget(&self, call: &WriteCall<'_>, pod: &Value) -> ApiResult<()> {
        let budgets: Vec<StoredObject> = self
            .read_all("policy", "poddisruptionbudgets", call.namespace)
            .into_iter()
            .filter(|stored| selects(&stored.decode(), pod))
            .collect();
        let budget = match budgets.as_slice() {
            [] => return Ok(()),
            [one] => one,
            _ => {
                let text = "This pod has more than one PodDisruptionBudget, which the eviction subresource does not \
                            support.";
                return Err(ApiError::new(500, "InternalError", text));
            }
        };
        let Some(row) = self.built_in.resource("policy", "poddisruptionbudgets") else { return Ok(()) };
        let update = |current: Option<StoredObject>| {
            let next = take_one(row, call, pod, current);
            Box::pin(std::future::ready(next)) as futures::future::BoxFuture<'_, _>
        };
        self.storage.guaranteed_update(budget.key(), update).await.map(drop).map_err(flatten)
    }
}

/// Finished, pending and terminating pods can be evicted without asking a budget.
fn is_free_to_go(pod: &Value) -> bool {
    pod.is_deleting() || matches!(pod.str_at("status/phase"), "Succeeded" | "Failed" | "Pending")
}

fn selects(budget: &Value, pod: &Value) -> bool {
    let selector = LabelSelector::from_value(budget.at("spec/selector"));
    selector.is_ok_and(|selector| selector.matches_map(pod.labels()))
}

fn take_one(
    resource: &model::Resource,
    call: &WriteCall<'_>,
    pod: &Value,
    current: Option<StoredObject>,
) -> Result<storage::UpdateChange, ApiError> {
    let Some(stored) = current else { return Ok(storage::UpdateChange::Keep) };
    let mut budget = stored.decode();
    let name = budget.name().to_owned();
    let number = |path: &str| budget.i64_at(path).unwrap_or(0);
    let healthy = number("status/currentHealthy");
    let desired = number("status/desiredHealthy");
    if !is_ready(pod) {
        let always = budget.str_at("spec/unhealthyPodEvictionPolicy") == "AlwaysAllow";
        if always || (healthy >= desired && desired > 0) {
            return Ok(storage::UpdateChange::Keep);
        }
    }
    if number("status/observedGeneration") < budget.generation() {
        let why = format!("The disruption budget {name} is still being processed by the server.");
        return Err(refuse(why, 10));
    }
    let allowed = number("status/disruptionsAllowed");
    // Upstream uses the singular here.
    let group = apimachinery::GroupResource::new("policy", "poddisruptionbudget");
    if allowed < 0 {
        return Err(ApiError::forbidden(&group, &name, "pdb disruptions allowed is negative"));
    }
    if budget.at("status/disruptedPods").and_then(Value::as_object).is_some_and(|m| m.len() > DISRUPTED_PODS_MAX) {
        let why = "DisruptedPods map too big - too many evictions not confirmed by PDB controller";
        return Err(ApiError::forbidden(&group, &name, why));
    }
    if allowed == 0 {
        let why = format!("The disruption budget {name} needs {desired} healthy pods and has {healthy} currently");
        return Err(refuse(why, 0));
    }
    if call.dry_run {
        return Ok(storage::UpdateChange::Keep);
    }
    let status = object_mut(object_mut(&mut budget).entry("status").or_insert(Value::Null));
    status.insert("disruptionsAllowed".to_owned(), (allowed - 1).into());
    let disrupted = object_mut(status.entry("disruptedPods").or_insert(Value::Null));
    disrupted.insert(call.name.to_owned(), crate::metadata::now().into());
    if allowed == 1 {
        let observed = budget.i64_at("status/observedGeneration").unwrap_or(0);
        let condition = json!({
            "type": "DisruptionAllowed", "status": "False", "reason": "InsufficientPods", "message": "",
            "observedGeneration": observed,
        });
        set_condition(&mut budget, condition);
    }
    Ok(storage::UpdateChange::Put(forms::encode_built_in(resource, &budget, None)))
}

fn is_ready(pod: &Value) -> bool {
    pod.array_at("status/conditions").iter().any(|c| c.str_at("type") == "Ready" && c.str_at("status") == "True")
}

fn refuse(why: String, retry_after_seconds: u32) -> ApiError {
    let cause = StatusCause { reason: "DisruptionBudget".to_owned(), message: why, field: String::new() };
    ApiError::new(429, "TooManyRequests", "Cannot evict pod as it would violate the pod's disruption budget.")
        .with_details(StatusDetails { causes: vec![cause], retry_after_seconds, ..StatusDetails::default() })
}
