//! The copy of an application for another namespace. It can reach nothing until the user opens it, so its configuration
//! stays as it is, with all the names of the original.
//!
//! | Rule | Module |
//! |---|---|
//! | It gets only objects of the [`COPIED_KINDS`] from the original's namespace | This one |
//! | A NetworkPolicy keeps its pods in. A workload for which that would not hold stays stopped | [`isolation`] |
//! | A workload that could write to a shared volume stays stopped | [`storage`] |
//! | It publishes no address and no port of the original | [`network`] |
//! | Helm's record agrees with all that | [`release`] |
//!
//! The notes of the plan say what the copy lacks, and why.

mod isolation;
mod network;
mod release;
mod storage;

use apimachinery::meta::ObjectExt as _;
use apimachinery::tree::each_of;
use import::switch;
use serde_json::Value;

use super::application::Application;
use super::helm::{self, RELEASE_NAMESPACE};
use super::objects::{CLAIM, NAMESPACE, ObjectName, ObjectSet, STOPPED, annotation, remove_annotation};
use crate::error::RecoveryError;

/// The kinds besides workloads that have no effect outside their namespace. A route would take the original's visitors, and
/// the operator of a custom resource works from outside, where no policy of the copy holds it back.
const COPIED_KINDS: [&str; 16] = [
    CLAIM,
    "configmap",
    "endpoints",
    "endpointslice",
    "horizontalpodautoscaler",
    "limitrange",
    "networkpolicy",
    "poddisruptionbudget",
    "resourceclaim",
    "resourceclaimtemplate",
    "resourcequota",
    "role",
    "rolebinding",
    "secret",
    "service",
    "serviceaccount",
];

struct Relocation<'a> {
    from: &'a str,
    to: &'a str,
    saved: &'a ObjectSet,
    live: &'a ObjectSet,
    /// Why the cluster may not enforce the policy, for any pod.
    policy_gap: Option<String>,
}

/// One object as the copy would have it.
#[derive(Default)]
struct CopiedObject {
    object: Value,
    /// The changes that the user should know of. Each continues a sentence that begins with the object's name.
    changes: Vec<String>,
    /// The ways in which it could harm the original. A workload with one stays stopped, and another object is left out.
    hazards: Vec<String>,
}

impl Application {
    /// Also returns the notes about all that the copy lacks, or has in another form than the original.
    pub fn copied_into(&self, namespace: &str, live: &ObjectSet) -> Result<(Self, Vec<String>), RecoveryError> {
        let policy_gap = isolation::gap_in_cluster(live);
        let relocation = Relocation { from: self.namespace(), to: namespace, saved: &self.objects, live, policy_gap };
        let in_copy = |name: &ObjectName| ObjectName::new(namespace, &name.kind, &name.name);
        let mut copy = Self { others: self.others.iter().map(in_copy).collect(), ..Self::unknown(in_copy(&self.name)) };
        let refusal = |why| RecoveryError::UnsafeCopy { name: self.name.to_string(), why };

        let mut notes = Vec::new();
        for (name, saved) in self.objects.all() {
            let object = if name.kind == NAMESPACE && name.name == relocation.from {
                relocation.with_new_namespace(saved.object.clone())
            } else if name.namespace != relocation.from {
                if self.own.contains(name) || name.kind == "clusterrolebinding" {
                    notes.push(format!("{name} stays with the original, and does not serve the copy"));
                }
                continue;
            } else if helm::is_record(&saved.object) {
                let record = relocation.record(&saved.object, &mut notes);
                record.ok_or_else(|| RecoveryError::HelmRecord(self.name.to_string()))?
            } else {
                let copied = relocation.copy(name, &saved.object);
                notes.extend(copied.notes(name));
                match copied.harmless_object() {
                    Some(object) => object,
                    None if self.has_name(name) => return Err(refusal(copied.hazards.join("; "))),
                    None => continue,
                }
            };

            if self.own.contains(name) && name.kind != NAMESPACE {
                copy.own.insert(ObjectName::of(&object));
            }
            copy.objects.add(&saved.plural, object);
        }

        // The hooks of a release are pods too.
        if copy.objects.all().any(|(name, saved)| name.is_workload() || helm::is_record(&saved.object)) {
            isolation::check_target(live, namespace, &copy.objects)?;
            copy.objects.add("networkpolicies", isolation::policy(namespace));
            notes.push(isolation::note(relocation.from, namespace));
        }
        Ok((copy, notes))
    }
}

impl Relocation<'_> {
    /// `name` is that of the original, whose manifest may lack the namespace.
    fn copy(&self, name: &ObjectName, original: &Value) -> CopiedObject {
        let mut copied = CopiedObject { object: self.with_new_namespace(original.clone()), ..CopiedObject::default() };
        match name.kind.as_str() {
            _ if name.is_workload() => {
                network::leave_host_ports(&mut copied);
                copied.hazards.extend(isolation::gap_in_pod(original).or_else(|| self.policy_gap.clone()));
                copied.hazards.extend(self.shared_storage(name, original));
                copied
                    .hazards
                    .extend((name.kind == "cronjob").then(|| "it would repeat the work of the original".into()));
            }
            CLAIM => {
                remove_annotation(&mut copied.object, volume_binding::SELECTED_NODE);
                remove_from_spec(&mut copied.object, &["volumeName", "selector", "dataSource", "dataSourceRef"]);
            }
            "service" => network::unpublish_service(&mut copied),
            "networkpolicy" => isolation::remove_egress(&mut copied),
            "rolebinding" => each_of(&mut copied.object["subjects"], |it| self.rename(it.get_mut("namespace"))),
            "horizontalpodautoscaler" if original["spec"]["minReplicas"] == 0 => {
                copied.hazards.push("it could start a workload that must stay stopped".to_owned());
            }
            kind if COPIED_KINDS.contains(&kind) => {}
            _ => {
                copied.hazards.push("its controller could give it the visitors or the data of the original".to_owned())
            }
        }
        copied
    }

    fn rename(&self, field: Option<&mut Value>) {
        if let Some(field) = field.filter(|field| **field == self.from) {
            *field = self.to.into();
        }
    }

    fn with_new_namespace(&self, mut object: Value) -> Value {
        let field = if object.kind() == "Namespace" { "/metadata/name" } else { "/metadata/namespace" };
        self.rename(object.pointer_mut(field));
        if annotation(&object, RELEASE_NAMESPACE) == self.from {
            object["metadata"]["annotations"][RELEASE_NAMESPACE] = self.to.into();
        }
        object
    }
}

impl CopiedObject {
    fn is_left_out(&self) -> bool {
        !self.hazards.is_empty() && !ObjectName::of(&self.object).is_workload()
    }

    /// The object in a form in which it cannot harm the original, if it has one.
    fn harmless_object(&self) -> Option<Value> {
        if self.is_left_out() {
            return None;
        }

        let mut object = self.object.clone();
        if !self.hazards.is_empty() {
            if let Some(patch) = switch::stop_patch_with(&object, STOPPED) {
                apimachinery::patch::merge_patch(&mut object, &patch).ok()?;
            }
            // Without the annotation no recovery starts it, and without the status none waits for its pods.
            remove_annotation(&mut object, STOPPED);
            object.as_object_mut()?.remove("status");
        }
        Some(object)
    }

    fn notes(&self, name: &ObjectName) -> Vec<String> {
        let why = self.hazards.join("; ");
        if self.is_left_out() {
            return vec![format!("the copy gets no {name}, because {why}")];
        }

        let mut notes = Vec::from_iter(self.changes.iter().map(|change| format!("the copy of {name} {change}")));
        if !self.hazards.is_empty() {
            let (state, start) = self.way_to_start(name);
            notes.push(format!("the copy of {name} {state}, because {why}. Once that is safe, {start}"));
        }
        notes
    }

    fn way_to_start(&self, name: &ObjectName) -> (&'static str, String) {
        let kubectl = format!("kubectl -n {}", self.object.namespace());
        match name.kind.as_str() {
            "cronjob" | "job" => {
                ("is suspended", format!(r#"run `{kubectl} patch {name} -p '{{"spec":{{"suspend":false}}}}'`"#))
            }
            "daemonset" => ("stays stopped", format!("remove {STOPPED} from its nodeSelector")),
            "pod" => ("stays stopped", "create it again without its schedulingGates".to_owned()),
            _ => {
                let replicas = self.object.i64_at("spec/replicas").unwrap_or(1).max(1);
                ("stays at 0 replicas", format!("run `{kubectl} scale {name} --replicas={replicas}`"))
            }
        }
    }
}

fn remove_from_spec(object: &mut Value, fields: &[&str]) {
    if let Some(spec) = object.get_mut("spec").and_then(Value::as_object_mut) {
        spec.retain(|field, _| !fields.contains(&field.as_str()));
    }
}
