//! Enforces the standards on pods, and warns about pods and templates.

use std::sync::Arc;

use apimachinery::field::{Error, Path};
use apimachinery::meta::ObjectExt;
use apimachinery::{ApiError, ApiResult, GroupResource, GroupVersionKind};
use serde_json::Value;

use super::checks::violations;
use super::level::{NamespacePolicy, PREFIX, PodSecurityLevel};
use super::settings::PodSecuritySettings;
use super::visit::CheckedPod;
use crate::{Attributes, ObjectReader, Operation, Plugin};

/// Updates through other subresources cannot change security fields and are not checked again.
const JUDGED_SUBRESOURCES: &[&str] = &["", "ephemeralcontainers", "resize"];

pub struct PodSecurity {
    reader: Arc<dyn ObjectReader>,
    namespaces: GroupResource,
    settings: PodSecuritySettings,
}

impl PodSecurity {
    pub fn new(reader: Arc<dyn ObjectReader>) -> Self {
        Self { reader, namespaces: GroupResource::new("", "namespaces"), settings: PodSecuritySettings::default() }
    }

    #[must_use]
    pub fn with(self, settings: PodSecuritySettings) -> Self {
        Self { settings, ..self }
    }

    /// Whether the settings exempt this pod or template.
    fn is_exempt(&self, a: &Attributes<'_>, pod: &Value) -> bool {
        let reason = self.settings.exemptions.reason(a.namespace, &a.user.name, pod.str_at("spec/runtimeClassName"));
        reason.inspect(|reason| a.annotate(format_args!("{PREFIX}exempt"), || (*reason).to_owned())).is_some()
    }

    fn policy(&self, namespace: &str) -> NamespacePolicy {
        let found = self.reader.get(&self.namespaces, "", namespace);
        self.settings.defaults.with(found.as_ref().and_then(|namespace| namespace.labels())).0
    }

    fn pod(&self, a: &Attributes<'_>, pod: &Value, old: Option<&Value>) -> ApiResult<()> {
        if self.is_exempt(a, pod) {
            return Ok(());
        }
        let policy = self.policy(a.namespace);
        let is_open =
            [policy.enforce, policy.audit, policy.warn].iter().all(|mode| mode.level == PodSecurityLevel::Privileged);
        if !is_open && a.operation == Operation::Update && old.is_some_and(|old| !is_significant(pod, old)) {
            return Ok(());
        }
        a.annotate(format_args!("{PREFIX}enforce-policy"), || policy.enforce.to_string());
        let parts = parts(pod, pod);
        audit(a, &parts, &policy);
        if let Some(found) = violations(&parts, policy.enforce) {
            let why = format!("violates PodSecurity {:?}: {found}", policy.enforce.to_string());
            return Err(a.forbidden(Some(pod), why));
        }
        self.warn(a, &parts, &policy);
        Ok(())
    }

    fn warn(&self, a: &Attributes<'_>, pod: &CheckedPod<'_>, policy: &NamespacePolicy) {
        if let Some(found) = violations(pod, policy.warn) {
            (a.warn)(format!("would violate PodSecurity {:?}: {found}", policy.warn.to_string()));
        }
    }

    /// Refuses invalid labels on a namespace, and warns about existing pods that violate a stricter level.
    fn namespace(&self, a: &Attributes<'_>, new: &Value, old: Option<&Value>) -> ApiResult<()> {
        let (policy, errors) = self.settings.defaults.with(new.labels());
        let (old_policy, old_errors) = self.settings.defaults.with(old.and_then(|old| old.labels()));
        if errors.len() > old_errors.len() || errors.iter().any(|e| !old_errors.contains(e)) {
            let labels = Path::new("metadata").child("labels");
            let errors: Vec<Error> =
                errors.into_iter().map(|(key, value, what)| Error::invalid(&labels.key(&key), value, what)).collect();
            return Err(ApiError::invalid(&GroupVersionKind::new("", "v1", "Namespace"), new.name(), &errors));
        }
        let stricter = policy.enforce != old_policy.enforce && policy.enforce.level > PodSecurityLevel::Privileged;
        if a.operation == Operation::Update && stricter && self.settings.exemptions.reason(new.name(), "", "").is_none()
        {
            self.warn_of_existing(a, new.name(), &policy);
        }
        Ok(())
    }

    fn warn_of_existing(&self, a: &Attributes<'_>, namespace: &str, policy: &NamespacePolicy) {
        let mut lines: Vec<(String, String)> = Vec::new();
        for pod in self.reader.list(&GroupResource::new("", "pods"), namespace) {
            if let Some(found) = violations(&parts(&pod, &pod), policy.enforce) {
                lines.push((found, pod.name().to_owned()));
            }
        }
        if lines.is_empty() {
            return;
        }
        let level = policy.enforce.to_string();
        (a.warn)(format!(
            "existing pods in namespace {namespace:?} violate the new PodSecurity enforce level {level:?}"
        ));
        lines.sort();
        for same in lines.chunk_by(|a, b| a.0 == b.0) {
            let more = match same.len() {
                1 => String::new(),
                2 => " (and 1 other pod)".to_owned(),
                n => format!(" (and {} other pods)", n - 1),
            };
            (a.warn)(format!("{}{more}: {}", same[0].1, same[0].0));
        }
    }
}

fn audit(a: &Attributes<'_>, pod: &CheckedPod<'_>, policy: &NamespacePolicy) {
    if let Some(found) = a.annotations.and_then(|_| violations(pod, policy.audit)) {
        let text = || format!("would violate PodSecurity {:?}: {found}", policy.audit.to_string());
        a.annotate(format_args!("{PREFIX}audit-violations"), text);
    }
}

fn parts<'a>(metadata_of: &'a Value, spec_of: &'a Value) -> CheckedPod<'a> {
    CheckedPod {
        metadata: metadata_of.get("metadata").unwrap_or(&Value::Null),
        spec: spec_of.get("spec").unwrap_or(&Value::Null),
    }
}

/// Returns true if the update changes anything that the standards check.
fn is_significant(new: &Value, old: &Value) -> bool {
    let spec = |pod: &Value| {
        let mut spec = pod.get("spec").cloned().unwrap_or_default();
        for list in ["containers", "initContainers", "ephemeralContainers"] {
            for container in spec.get_mut(list).and_then(Value::as_array_mut).into_iter().flatten() {
                // Images and resources do not affect privileges.
                if let Some(map) = container.as_object_mut() {
                    map.remove("image");
                    map.remove("resources");
                }
            }
        }
        for field in ["activeDeadlineSeconds", "tolerations", "terminationGracePeriodSeconds"] {
            if let Some(map) = spec.as_object_mut() {
                map.remove(field);
            }
        }
        spec
    };
    let annotations = |pod: &Value| pod.annotations().cloned();
    spec(new) != spec(old) || annotations(new) != annotations(old)
}

impl Plugin for PodSecurity {
    fn name(&self) -> &'static str {
        "PodSecurity"
    }

    fn validate(&self, a: &Attributes<'_>, object: Option<&Value>, old: Option<&Value>) -> ApiResult<()> {
        let Some(object) = object.filter(|_| matches!(a.operation, Operation::Create | Operation::Update)) else {
            return Ok(());
        };
        match (a.group, a.resource, a.subresource) {
            ("", "namespaces", "") => self.namespace(a, object, old),
            ("", "pods", sub) if JUDGED_SUBRESOURCES.contains(&sub) => self.pod(a, object, old),
            (_, _, "") => {
                let Some(found) = a.pod_template(object) else { return Ok(()) };
                if !self.is_exempt(a, found) && old.and_then(|old| a.pod_template(old)) != Some(found) {
                    let policy = self.policy(a.namespace);
                    audit(a, &parts(found, found), &policy);
                    self.warn(a, &parts(found, found), &policy);
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use serde_json::json;

    use super::*;
    use crate::testing::{World, ask, fails, passes};

    fn namespace(labels: Value) -> Value {
        json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "ns", "labels": labels}})
    }

    fn pod(context: Value) -> Value {
        json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p", "namespace": "ns"},
               "spec": {"containers": [{"name": "c", "image": "i", "securityContext": context}]}})
    }

    #[test]
    fn the_namespaces_labels_are_enforced() {
        let enforce = |level: &str| World::new([namespace(json!({"pod-security.kubernetes.io/enforce": level}))]);
        let create = ask(Operation::Create, "", "pods").named("p");
        let privileged = pod(json!({"privileged": true}));
        passes(&PodSecurity::new(World::new([namespace(json!({}))])), &create, &privileged, None);
        let baseline = PodSecurity::new(enforce("baseline"));
        passes(&baseline, &create, &pod(json!({})), None);
        let error = fails(&baseline, &create, &privileged, None);
        assert_eq!(
            error.message(),
            r#"pods "p" is forbidden: violates PodSecurity "baseline:latest": privileged (container "c" must not set securityContext.privileged=true)"#
        );
        let restricted = PodSecurity::new(enforce("restricted"));
        let error = fails(&restricted, &create, &pod(json!({})), None);
        assert!(error.message().contains(r#"allowPrivilegeEscalation != false (container "c" must set"#), "{error}");
        let mut debugged = pod(json!({}));
        debugged["spec"]["ephemeralContainers"] = json!([{"name": "d", "securityContext": {"privileged": true}}]);
        let debug = ask(Operation::Update, "", "pods").named("p").of("ephemeralcontainers");
        fails(&baseline, &debug, &debugged, Some(&pod(json!({}))));
        // A pod from before the label was set may still change its image or labels.
        let update = ask(Operation::Update, "", "pods").named("p");
        let mut labelled = privileged.clone();
        labelled["metadata"]["labels"] = json!({"a": "b"});
        labelled["spec"]["containers"][0]["image"] = "j".into();
        passes(&baseline, &update, &labelled, Some(&privileged));
    }

    #[test]
    fn templates_and_stricter_labels_only_warn() {
        let world = World::new([
            namespace(json!({"pod-security.kubernetes.io/enforce": "baseline"})),
            pod(json!({"privileged": true})),
        ]);
        let plugin = PodSecurity::new(world);
        let said = Mutex::new(Vec::new());
        let asked = ask(Operation::Create, "apps", "deployments").named("d");
        let warn = |text: String| said.lock().unwrap().push(text);
        let a = Attributes { warn: &warn, ..asked.attributes() };
        let deployment = json!({"spec": {"template": pod(json!({"privileged": true}))}});
        plugin.validate(&a, Some(&deployment), None).unwrap();
        assert!(said.lock().unwrap()[0].starts_with(r#"would violate PodSecurity "baseline:latest": privileged"#));
        said.lock().unwrap().clear();
        let update = ask(Operation::Update, "", "namespaces").in_namespace("ns").named("ns");
        let a = Attributes { warn: &warn, ..update.attributes() };
        let new = namespace(json!({"pod-security.kubernetes.io/enforce": "baseline"}));
        plugin.validate(&a, Some(&new), Some(&namespace(json!({})))).unwrap();
        let said = said.lock().unwrap();
        assert_eq!(
            said[0],
            r#"existing pods in namespace "ns" violate the new PodSecurity enforce level "baseline:latest""#
        );
        assert!(said[1].starts_with("p: privileged"));
        let bad = namespace(json!({"pod-security.kubernetes.io/enforce": "x"}));
        assert_eq!(fails(&plugin, &update, &bad, Some(&new)).code(), 422);
        passes(&plugin, &update, &bad, Some(&bad));
    }
}
