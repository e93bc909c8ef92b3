//! Reports in the status of a ValidatingAdmissionPolicy which of its expressions do not fit the kinds it applies to.
//! Follows `k8s.io/kubernetes/pkg/controller/validatingadmissionpolicystatus`.
//!
//! Expressions are compiled before a policy is stored, but without types for objects, so `object.spec.replica` is
//! accepted. Here they are checked against the schemas of the kinds in the policy's rules (`kinds`), once per version
//! of the policy (`check`). A warning does not change the effect of the policy.

mod check;
mod kinds;

use std::sync::Arc;

use apimachinery::{GroupVersion, GroupVersionKind};
use client::{Api, Client, ObjectKey, Store, WatchScope, WorkQueue};
use component_base::task::spawn_blocking;
use k8s_openapi::api::admissionregistration::v1::{
    ExpressionWarning, ValidatingAdmissionPolicy, ValidatingAdmissionPolicySpec,
};
use kube::api::{Patch, PatchParams};
use serde::Deserialize;
use serde_json::{Value, json};
use structural::published::PublishedSchema;

use self::check::{TypedKind, warnings};
use crate::discovery;
use crate::skeleton::{ControllerContext, ControllerTasks, Error, SyncResult, enqueue, ignore_not_found};

const NAME: &str = "validatingadmissionpolicy-status";

/// What is needed to decide whether a policy has to be checked.
#[derive(Deserialize)]
struct AdmissionPolicy {
    metadata: PolicyMeta,
    #[serde(default)]
    status: PolicyStatus,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct PolicyMeta {
    #[serde(default)]
    namespace: String,
    name: String,
    #[serde(default)]
    resource_version: String,
    #[serde(default)]
    generation: i64,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct PolicyStatus {
    #[serde(default)]
    observed_generation: i64,
}

client::cached!(AdmissionPolicy, "admissionregistration.k8s.io", "v1", "validatingadmissionpolicies", at metadata);

pub async fn run(context: ControllerContext) -> Result<(), Error> {
    let policies = context.informers.get::<AdmissionPolicy>(WatchScope::all());
    policies.synced().await;
    let queue: WorkQueue<ObjectKey> = WorkQueue::new(NAME);
    let mut tasks = ControllerTasks::new();
    tasks.feed(&policies, enqueue(&queue));
    let shared = Arc::new((context.clone(), policies.store()));
    tasks.work_with(NAME, &queue, 1, &shared, |shared, key: ObjectKey| async move {
        sync(&shared.0.client, &shared.1, &key.name).await
    });
    tasks.run(&context).await
}

async fn sync(client: &Client, policies: &Store<AdmissionPolicy>, name: &str) -> SyncResult {
    let is_new = |policy: Arc<AdmissionPolicy>| policy.metadata.generation > policy.status.observed_generation;
    if !policies.get("", name).is_some_and(is_new) {
        return Ok(None);
    }
    let api: Api<ValidatingAdmissionPolicy> = Api::all(client.clone());
    let Some(policy) = api.get_opt(name).await? else { return Ok(None) };
    let warnings = check(client, policy.spec.unwrap_or_default()).await?;
    let checked = if warnings.is_empty() { json!({}) } else { json!({ "expressionWarnings": warnings }) };
    let status = json!({
        "apiVersion": "admissionregistration.k8s.io/v1",
        "kind": "ValidatingAdmissionPolicy",
        // The UID protects a new policy of the same name.
        "metadata": { "name": name, "uid": policy.metadata.uid },
        "status": { "observedGeneration": policy.metadata.generation, "typeChecking": checked },
    });
    let params = PatchParams::apply(NAME).force();
    ignore_not_found(api.patch_status(name, &params, &Patch::Apply(&status)).unread().await)?;
    Ok(None)
}

async fn check(client: &Client, spec: ValidatingAdmissionPolicySpec) -> Result<Vec<ExpressionWarning>, Error> {
    let rules = spec.match_constraints.as_ref().and_then(|constraints| constraints.resource_rules.as_deref());
    let rules = kinds::exact(rules.unwrap_or_default());
    if rules.is_empty() {
        return Ok(Vec::new());
    }
    let named = kinds::named(&rules, &discovery::kinds(client).await?);
    let params = spec.param_kind.as_ref().map(|params| {
        let version = GroupVersion::parse(params.api_version.as_deref().unwrap_or_default());
        version.with_kind(params.kind.as_deref().unwrap_or_default())
    });
    let (objects, params) = schemas(client, named, params).await?;
    // This takes some milliseconds, and much longer for a malicious policy.
    let checked = spawn_blocking(move || warnings(&spec, &objects, params.as_ref())).await;
    checked.map_err(|error| Error::Task(error.to_string()))
}

/// The part of an OpenAPI document that contains schemas.
#[derive(Default, Deserialize)]
struct OpenApiDocument {
    #[serde(default)]
    components: OpenApiComponents,
}

#[derive(Default, Deserialize)]
struct OpenApiComponents {
    #[serde(default)]
    schemas: Value,
}

/// The schemas of the kinds that have one. Documents are large, so only one at a time is in memory.
async fn schemas(
    client: &Client,
    objects: Vec<GroupVersionKind>,
    params: Option<GroupVersionKind>,
) -> Result<(Vec<TypedKind>, Option<PublishedSchema>), Error> {
    let mut typed = Vec::new();
    let mut own = None;
    let mut wanted: Vec<(GroupVersionKind, bool)> = objects.into_iter().map(|kind| (kind, false)).collect();
    wanted.extend(params.map(|kind| (kind, true)));
    wanted.sort_by(|(a, _), (b, _)| a.cmp(b));
    for same in wanted.chunk_by(|(a, _), (b, _)| (&a.group, &a.version) == (&b.group, &b.version)) {
        let Some((first, _)) = same.first() else { continue };
        let Some(document) = document(client, first).await? else { continue };
        for (kind, is_params) in same {
            match (PublishedSchema::find(&document, kind), is_params) {
                (None, _) => {}
                (schema, true) => own = schema,
                (Some(schema), false) => typed.push(TypedKind { kind: kind.clone(), schema }),
            }
        }
    }
    Ok((typed, own))
}

/// The OpenAPI document with the kind's version; `None` if its server has none.
async fn document(client: &Client, kind: &GroupVersionKind) -> Result<Option<Value>, Error> {
    let path = discovery::version_path(&kind.group, &kind.version);
    match discovery::get::<OpenApiDocument>(client, &format!("/openapi/v3{path}")).await {
        Ok(document) => Ok(Some(document.components.schemas)),
        // As upstream: if one server does not respond, the kinds of others are still checked.
        Err(Error::Client(kube::Error::Api(status))) => {
            tracing::debug!(path, why = status.message, "cannot get schemas to check policies against");
            Ok(None)
        }
        Err(error) => Err(error),
    }
}
