//! PodGroup: pods that are scheduled together, and Workload: templates for such groups. Both are served on request only.

use apimachinery::field::{Error, ErrorList, Path};
use apimachinery::meta::object_mut;
use apimachinery::validation::repeats;
use apimachinery::{Object, meta::ObjectExt};
use model::Subresource;
use serde_json::{Value, json};

use crate::cells::age;
use crate::check;
use crate::resource::{KindFunctions, ResourceRow, TableColumn};
use crate::tree::{FillFields, JsonFields};

/// The highest number of templates in a Workload.
const TEMPLATES_MAX: usize = 8;

pub const ROWS: &[ResourceRow] = &[
    ResourceRow {
        versions: &["v1beta1"],
        subresources: &[Subresource::STATUS],
        columns: &[
            TableColumn::NAME,
            TableColumn::text("Policy", "How the pods are scheduled: one by one (Basic) or together (Gang)."),
            TableColumn::integer("Min-Count", "The number of pods that must fit at the same time."),
            TableColumn::text("Scheduled", "Whether the group was scheduled."),
            TableColumn::AGE,
        ],
        cells: |o, now| {
            let policy = o.field("spec").field("schedulingPolicy");
            let name = if policy.has("gang") { "Gang" } else { "Basic" };
            let mut conditions = o.field("status").list("conditions").iter();
            let scheduled = conditions.find(|one| one.text("type") == "PodGroupInitiallyScheduled");
            let status = scheduled.map_or("", |condition| condition.text("status"));
            let count = policy.field("gang").field("minCount").clone();
            vec![o.name().into(), name.into(), count, status.into(), age(o, now)]
        },
        strategy: KindFunctions {
            default: |o| {
                if let Some(spec) = object_mut(o).sub("spec")
                    && !spec.contains_key("disruptionMode")
                {
                    spec.insert("disruptionMode".to_owned(), json!({ "single": {} }));
                }
            },
            validate: |group| {
                let mut errors = ErrorList::new();
                let at = Path::new("spec");
                let spec = group.field("spec");
                policy(&mut errors, &at, spec);
                common(&mut errors, &at, spec);
                let reference = spec.field("workloadRef");
                if !reference.is_null() {
                    let at = at.child("workloadRef");
                    check::required_text(
                        &mut errors,
                        &at,
                        reference,
                        "workloadName",
                        apimachinery::validation::is_dns1123_subdomain,
                    );
                    check::required_text(
                        &mut errors,
                        &at,
                        reference,
                        "templateName",
                        apimachinery::validation::is_dns1123_label,
                    );
                }
                errors
            },
            validate_update: |new, old| {
                let mut errors = ErrorList::new();
                let at = Path::new("spec");
                let new = new.field("spec");
                let old = old.field("spec");
                policy(&mut errors, &at, new);
                same_policy(&mut errors, &at, new, old);
                for field in ["workloadRef", "disruptionMode", "priorityClassName", "priority", "resourceClaims"] {
                    check::immutable(&mut errors, &at, new, old, field);
                }
                errors
            },
            ..KindFunctions::SPEC_STATUS
        },
        ..ResourceRow::namespaced("scheduling.k8s.io", "v1beta1", "podgroups", "podgroup", "PodGroup")
    },
    ResourceRow {
        versions: &["v1beta1"],
        strategy: KindFunctions {
            validate: templates,
            validate_update: |new, old| {
                let mut errors = templates(new);
                let at = Path::new("spec");
                let new = new.field("spec");
                let old = old.field("spec");
                check::immutable(&mut errors, &at, new, old, "controllerRef");
                let names = |spec: &Value| -> Vec<String> {
                    spec.list("podGroupTemplates").iter().map(|template| template.text("name").to_owned()).collect()
                };
                if names(new) != names(old) {
                    let why = "templates may not be added or removed";
                    errors.push(Error::forbidden(&at.child("podGroupTemplates"), why));
                }
                errors
            },
            generation_changed: Some(|new, old| new.field("spec") != old.field("spec")),
            ..KindFunctions::PLAIN
        },
        ..ResourceRow::namespaced("scheduling.k8s.io", "v1beta1", "workloads", "workload", "Workload")
    },
];

/// A group has one policy, and a gang a positive number of pods.
fn policy(errors: &mut ErrorList, at: &Path, spec: &Value) {
    let at = at.child("schedulingPolicy");
    let policy = spec.field("schedulingPolicy");
    match (policy.has("basic"), policy.has("gang")) {
        (true, true) => {
            errors.push(Error::invalid(&at, policy.clone(), "must specify exactly one of: `basic`, `gang`"))
        }
        (false, false) => errors.push(Error::required(&at, "must specify one of: `basic`, `gang`")),
        (false, true) => {
            let count = policy.field("gang").int("minCount").unwrap_or(0);
            if count < 1 {
                let at = at.child("gang").child("minCount");
                errors.push(Error::invalid(&at, count, "must be greater than or equal to 1"));
            }
        }
        (true, false) => {}
    }
}

/// The number of pods may change, the kind of policy may not.
fn same_policy(errors: &mut ErrorList, at: &Path, new: &Value, old: &Value) {
    let is_gang = |spec: &Value| spec.field("schedulingPolicy").has("gang");
    if is_gang(new) != is_gang(old) {
        let policy = new.field("schedulingPolicy").clone();
        errors.push(Error::invalid(&at.child("schedulingPolicy"), policy, "field is immutable"));
    }
}

/// Checks what groups and their templates share. Features that are off by default in Kubernetes are refused.
fn common(errors: &mut ErrorList, at: &Path, spec: &Value) {
    check::optional_text(errors, at, spec, "priorityClassName", apimachinery::validation::is_dns1123_subdomain);
    for field in ["schedulingConstraints", "parentCompositePodGroupName", "preemptionPolicy", "resourceClaims"] {
        if spec.has(field) {
            errors.push(Error::forbidden(&at.child(field), "the feature is not enabled"));
        }
    }
    if spec.field("disruptionMode").has("all") {
        let at = at.child("disruptionMode").child("all");
        errors.push(Error::forbidden(&at, "the feature is not enabled"));
    }
}

fn templates(workload: &Object) -> ErrorList {
    let mut errors = ErrorList::new();
    let at = Path::new("spec").child("podGroupTemplates");
    let spec = workload.field("spec");
    if spec.has("compositePodGroupTemplates") {
        let at = Path::new("spec").child("compositePodGroupTemplates");
        errors.push(Error::forbidden(&at, "the feature is not enabled"));
    }
    let templates = spec.list("podGroupTemplates");
    if templates.is_empty() {
        errors.push(Error::required(&at, "must have at least one item"));
    }
    if templates.len() > TEMPLATES_MAX {
        errors.push(Error::too_many(&at, templates.len(), TEMPLATES_MAX));
    }
    let is_repeated = repeats(templates.iter().map(|item| item.text("name")));
    for (i, template) in templates.iter().enumerate() {
        let at = at.index(i);
        check::required_text(&mut errors, &at, template, "name", apimachinery::validation::is_dns1123_label);
        if is_repeated[i] {
            errors.push(Error::duplicate(&at.child("name"), template.text("name")));
        }
        policy(&mut errors, &at, template);
        common(&mut errors, &at, template);
    }
    errors
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::ROWS;
    use crate::testing::{Rules, cells, check_create, check_defaults, check_update, defaulted};

    #[test]
    fn group_rules() {
        let groups = &ROWS[0];
        let base = json!({ "metadata": { "name": "g", "namespace": "n" },
            "spec": { "schedulingPolicy": { "gang": { "minCount": 3 } } } });
        let at = "spec.schedulingPolicy";
        let none = format!("{at}: Required value: must specify one of: `basic`, `gang`");
        let low = format!("{at}.gang.minCount: Invalid value: 0: must be greater than or equal to 1");
        let rules: Rules<'_> = &[
            ("", &[]),
            ("spec.schedulingPolicy = {}", &[&none]),
            ("spec.schedulingPolicy.gang.minCount = 0", &[&low]),
            ("spec.preemptionPolicy = Never", &["spec.preemptionPolicy: Forbidden: the feature is not enabled"]),
        ];
        check_create(groups, &base, rules);
        let updates: Rules<'_> = &[
            ("spec.schedulingPolicy.gang.minCount = 5", &[]),
            (
                "spec.schedulingPolicy = {\"basic\":{}}",
                &["spec.schedulingPolicy: Invalid value: {\"basic\":{}}: field is immutable"],
            ),
        ];
        check_update(groups, &base, updates);
        check_defaults(groups, &base, &[("", "spec.disruptionMode = {\"single\":{}}")]);
        assert_eq!(cells(groups, &defaulted(groups, base)), ["g", "Gang", "3", "", "<unknown>"]);
    }

    #[test]
    fn workload_rules() {
        let workloads = &ROWS[1];
        let template = json!({ "name": "workers", "schedulingPolicy": { "basic": {} } });
        let base =
            json!({ "metadata": { "name": "w", "namespace": "n" }, "spec": { "podGroupTemplates": [template] } });
        let twice = format!("spec.podGroupTemplates[1] = {template}");
        let rules: Rules<'_> = &[
            ("", &[]),
            ("spec.podGroupTemplates = []", &["spec.podGroupTemplates: Required value: must have at least one item"]),
            (&twice, &["spec.podGroupTemplates[1].name: Duplicate value: \"workers\""]),
        ];
        check_create(workloads, &base, rules);
        let updates: Rules<'_> = &[(
            &twice.replace("workers", "more"),
            &["spec.podGroupTemplates: Forbidden: templates may not be added or removed"],
        )];
        check_update(workloads, &base, updates);
    }
}
