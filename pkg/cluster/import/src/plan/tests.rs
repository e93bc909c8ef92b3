use serde_json::json;

use super::*;
use crate::inventory::ResourceType;
use crate::selection::label;

fn k3s() -> Inventory {
    k3s_with("")
}

fn k3s_with(more: &str) -> Inventory {
    let mut inventory = Inventory::default();
    for object in apimachinery::decode::decode_yaml_documents(&[include_str!("k3s.yaml"), more].concat()).unwrap() {
        let kind = object.kind().to_lowercase();
        let plural = format!("{kind}{}", if kind.ends_with('s') { "es" } else { "s" });
        let group = group_of(object.api_version());
        let is_custom = group.contains('.') && !group.ends_with("k8s.io");
        match inventory.resources.iter_mut().find(|(resource, _)| resource.plural == plural) {
            Some((_, objects)) => objects.push(object),
            None => {
                let resource = ResourceType { is_custom, ..ResourceType::built_in(object.api_version(), &plural) };
                inventory.resources.push((resource, vec![object]));
            }
        }
    }
    inventory
}

fn plan(options: &ImportOptions) -> Result<ImportPlan, ImportError> {
    let node = json!({"metadata": {"name": "nuc"}, "status": {"conditions": [{"type": "Ready", "status": "True"}]}});
    ImportPlan::for_nodes(&k3s(), &[node], options)
}

#[test]
fn the_objects_of_users_come_along_and_those_of_k3s_do_not() {
    for (is_data_only, labels) in [(false, &["all", "data"][..]), (true, &["data"])] {
        let plan = plan(&ImportOptions { is_data_only, ..ImportOptions::default() }).unwrap();
        let found: HashSet<_> = plan.objects.iter().map(|object| describe(&object.body)).collect();
        let old = k3s();
        let expected = old.all().filter(|(_, object)| labels.contains(&label(object, "expected")));
        assert_eq!(found, expected.map(|(_, object)| describe(object)).collect());
    }
}

#[test]
fn nothing_runs_and_nothing_is_deleted_before_the_data_is_there() {
    let plan = plan(&ImportOptions::default()).unwrap();
    let body = |name: &str| &plan.objects.iter().find(|object| describe(&object.body) == name).unwrap().body;
    assert_eq!(body("Deployment shop/web")["spec"]["replicas"], 0);
    assert!(switch::is_marked(body("HelmChart kube-system/grafana")));
    assert!(body("Secret shop/tls")["metadata"]["ownerReferences"].is_null());
    let claim = body("PersistentVolumeClaim shop/db");
    assert!(volumes::is_incomplete(claim) && claim["spec"]["volumeName"].is_null(), "{claim}");
    assert_eq!(body("PersistentVolume longhorn")["spec"]["persistentVolumeReclaimPolicy"], "Retain");
    assert_eq!(plan.objects.last().unwrap().body.kind(), "ValidatingWebhookConfiguration");
    let [VolumeCopy { old_node, new_node, .. }] = &plan.copies[..] else { panic!("{:?}", plan.copies) };
    assert_eq!([old_node, new_node, &plan.helper_image], ["pi", "nuc", "rancher/mirrored-library-busybox:1.36.1"]);
    assert_eq!(plan.to_stop, ["Deployment shop/web"], "the webhook must judge that change");
}

#[test]
fn the_plan_names_what_will_not_work() {
    let mut problems = plan(&ImportOptions::default()).unwrap().problems;
    problems.sort();
    let subjects: Vec<_> = problems.iter().map(|problem| problem.subject.as_str()).collect();
    assert_eq!(
        subjects,
        [
            "Deployment shop/web",
            "HelmChart kube-system/grafana",
            "Ingress shop/web",
            "Middleware shop/auth",
            "PersistentVolume longhorn"
        ]
    );
    assert!(problems[2].problem.ends_with("so its routes answer 503"), "{problems:?}");
}

#[test]
fn a_chart_keeps_the_policy_reinstall_with_proof_and_is_named_without() {
    let managed = |operation, field: &str| json!({"managedFields": [{"operation": operation, "fieldsV1": {"f:spec": {field: {}}}}]});
    let applied = |spec| json!({"annotations": {"kubectl.kubernetes.io/last-applied-configuration": json!({"spec": spec}).to_string()}});
    for (mut metadata, is_kept) in [
        (managed("Apply", "f:failurePolicy"), true),
        (applied(json!({"failurePolicy": "reinstall"})), true),
        (managed("Apply", "f:chart"), false),
        (managed("Update", "f:failurePolicy"), false),
        (applied(json!({"chart": "web"})), false),
        (json!({}), false),
    ] {
        metadata["name"] = "web".into();
        metadata["namespace"] = "shop".into();
        let spec = json!({"failurePolicy": "reinstall"});
        let chart = json!({"apiVersion": "helm.cattle.io/v1", "kind": "HelmChart", "metadata": metadata, "spec": spec});
        let plan = ImportPlan::for_same_machines(&k3s_with(&format!("---\n{chart}"))).unwrap();
        let name = describe(&chart);
        let imported = plan.objects.iter().find(|object| describe(&object.body) == name).unwrap();
        assert_eq!(imported.body["spec"], if is_kept { spec } else { json!({}) }, "{chart}");
        assert_eq!(plan.problems.iter().any(|problem| problem.subject == name), !is_kept, "{chart}");
    }
}

#[test]
fn misspelt_names_are_refused() {
    let nodes = vec![("pi".to_owned(), "nux".to_owned())];
    assert!(matches!(plan(&ImportOptions { nodes, ..ImportOptions::default() }), Err(ImportError::UnknownNode { .. })));
    let skipped = vec![ObjectKey::new("shop", "bd")];
    assert!(matches!(plan(&ImportOptions { skipped, ..ImportOptions::default() }), Err(ImportError::UnknownClaim(_))));
}

#[test]
fn objects_that_only_look_packaged_come_along_and_their_needs_are_named() {
    let old = k3s_with(include_str!("near_k3s.yaml"));
    let plan = ImportPlan::for_same_machines(&old).unwrap();
    for (_, object) in old.all() {
        let name = describe(object);
        let is_imported = plan.objects.iter().any(|imported| describe(&imported.body) == name);
        assert_eq!(is_imported, !label(object, "expected").is_empty(), "{name}");

        let needs = plan.needs.iter().filter(|need| need.problem.subject == name);
        let found: Vec<_> = needs.filter_map(|need| need.path.rsplit('/').next()).collect();
        assert_eq!(found.join(" "), label(object, "needs"), "{name}");
    }
}
