//! Tries each write of a plan with `dryRun=All`, so that a refusal comes before the first change and not after the data.

use apimachinery::meta::ObjectExt as _;
use import::{ClusterApi, ImportError, ImportedObject, describe, switch};
use serde_json::{Value, json};

use crate::plan::hold::is_switched;
use crate::plan::objects::{DEFINITION, NAMESPACE, ObjectName, ObjectSet, STOPPED, group_of};
use crate::plan::writes::ObjectAction::{Create, Delete, Hold, SetBack, Stop};
use crate::plan::writes::{WritePlan, with_saved_contents};

/// The API's reason for not accepting a write.
struct Rejection {
    code: u16,
    cause: String,
}

impl Rejection {
    /// Whether a webhook or an admission policy has said no, and not the validation of the kind.
    fn is_by_policy(&self) -> bool {
        self.cause.contains("denied")
    }

    /// Whether the real write may pass, because it follows other writes of the plan. A webhook that does not answer may be
    /// the very thing to recover.
    fn may_pass_later(&self, plan: &WritePlan, object: &ImportedObject) -> bool {
        let has_steps = |action| plan.objects(action).any(|other| other.body != object.body);
        let frees_something = has_steps(Delete) || has_steps(SetBack) || !plan.recreated.is_empty();
        let definition = format!("{}.{}", object.resource.plural, group_of(&object.body));
        let is_defined_later = plan.does(Create, &ObjectName::new("", DEFINITION, &definition));
        match self.code {
            404 => is_defined_later,
            409 | 429 | 500.. => true,
            // The writer gives a Service another address if its own is taken.
            _ if self.cause.contains("spec.clusterIP") && !self.is_by_policy() => true,
            _ if self.cause.contains("already allocated") || self.cause.contains("exceeded quota") => frees_something,
            // An operator's webhook looks for the Secrets that a custom resource names, and admission for those of a pod.
            _ if object.resource.is_custom && self.is_by_policy() => has_steps(Create),
            403 => object.body.kind() == "Pod" && has_steps(Create),
            _ => false,
        }
    }
}

pub struct DryRun<'a> {
    cluster: &'a ClusterApi,
    live: &'a ObjectSet,
    /// Each names an object, and the reason.
    pub refusals: Vec<String>,
}

impl<'a> DryRun<'a> {
    pub fn new(cluster: &'a ClusterApi, live: &'a ObjectSet) -> Self {
        Self { cluster, live, refusals: Vec::new() }
    }

    /// Tries the plan's objects, and notes in it which ones have to be deleted and created again.
    pub async fn try_objects(&mut self, plan: &mut WritePlan) -> Result<(), ImportError> {
        for (action, object) in &plan.steps {
            let rejection = match action {
                Create => self.create(object).await?,
                Delete => self.send("DELETE", &object.path(), &json!({"dryRun": ["All"]})).await?,
                SetBack => match self.update(object).await? {
                    // The deletion of a custom resource may make its operator delete data.
                    Some(it) if it.code == 422 && !it.is_by_policy() && !object.resource.is_custom => {
                        plan.recreated.insert(ObjectName::of(&object.body));
                        let deleted = self.send("DELETE", &object.path(), &json!({"dryRun": ["All"]})).await?;
                        deleted.or(self.create(object).await?)
                    }
                    other => other,
                },
                _ => None,
            };
            self.note(plan, object, rejection);
        }
        Ok(())
    }

    /// Tries to stop the workloads that the plan holds.
    pub async fn try_stops(&mut self, plan: &WritePlan) -> Result<(), ImportError> {
        for workload in plan.objects(Hold).chain(plan.objects(Stop)).filter(|it| is_switched(&it.original)) {
            if let Some(patch) = switch::stop_patch_with(&workload.original, STOPPED) {
                let rejection = self.send("PATCH", &workload.path(), &patch).await?;
                self.note(plan, workload, rejection);
            }
        }
        Ok(())
    }

    fn note(&mut self, plan: &WritePlan, object: &ImportedObject, rejection: Option<Rejection>) {
        if let Some(rejection) = rejection.filter(|rejection| !rejection.may_pass_later(plan, object)) {
            self.refusals.push(format!("the {}: {}", describe(&object.body), rejection.cause));
        }
    }

    async fn update(&self, object: &ImportedObject) -> Result<Option<Rejection>, ImportError> {
        let Some(current) = self.cluster.find(&object.path()).await? else { return Ok(None) };
        let mut wanted = with_saved_contents(&object.body, &current);
        // A conflict with a controller's write would hide the answer. Only custom resources need this field.
        if !object.resource.is_custom {
            wanted.metadata_mut().remove("resourceVersion");
        }
        self.send("PUT", &object.path(), &wanted).await
    }

    /// An object whose namespace is still missing is tried in `default`, where only its validity says anything.
    async fn create(&self, object: &ImportedObject) -> Result<Option<Rejection>, ImportError> {
        let namespace = object.body.namespace();
        if namespace.is_empty() || self.live.has(&ObjectName::new("", NAMESPACE, namespace)) {
            return self.send("POST", &object.resource.collection(namespace), &object.body).await;
        }

        let mut body = object.body.clone();
        body["metadata"]["namespace"] = "default".into();
        let rejection = self.send("POST", &object.resource.collection("default"), &body).await?;
        Ok(rejection.filter(|rejection| rejection.code != 403 && !rejection.is_by_policy()))
    }

    async fn send(&self, method: &str, path: &str, body: &Value) -> Result<Option<Rejection>, ImportError> {
        let Err(error) = self.cluster.send(method, &format!("{path}?dryRun=All"), body).await else { return Ok(None) };
        match error.code() {
            None | Some(401) => Err(error),
            Some(404) if method != "POST" => Ok(None),
            Some(code) => Ok(Some(Rejection { code, cause: error.cause() })),
        }
    }
}

#[cfg(test)]
mod tests {
    use import::ResourceType;

    use super::*;

    fn object(api_version: &str, kind: &str) -> ImportedObject {
        let body = json!({"apiVersion": api_version, "kind": kind, "metadata": {"namespace": "shop", "name": "one"}});
        let resource =
            ResourceType { is_custom: api_version.contains('.'), ..ResourceType::built_in(api_version, "all") };
        ImportedObject { resource, original: body.clone(), body }
    }

    #[test]
    fn only_an_answer_that_depends_on_other_writes_is_excused() {
        let denied = "admission webhook \"check\" denied the request";
        let plan = WritePlan { steps: vec![(Create, object("v1", "Secret"))], ..WritePlan::default() };
        for (api_version, kind, code, cause, may_pass) in [
            ("apps/v1", "Deployment", 400, denied, false),
            ("apps/v1", "Deployment", 403, "exceeded quota", false),
            ("apps/v1", "Deployment", 500, "failed calling webhook", true),
            ("v1", "Service", 422, "spec.clusterIPs: provided IP is already allocated", true),
            ("v1", "Service", 422, "nodePort: provided port is already allocated", false),
            ("example.com/v1", "Db", 400, denied, true),
            ("example.com/v1", "Db", 422, "spec.size: Required value", false),
            ("example.com/v1", "Db", 404, "not found", false),
        ] {
            let rejection = Rejection { code, cause: cause.to_owned() };
            assert_eq!(rejection.may_pass_later(&plan, &object(api_version, kind)), may_pass, "{kind}: {cause}");
        }
    }
}
