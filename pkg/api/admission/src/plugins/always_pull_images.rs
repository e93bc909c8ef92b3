//! AlwaysPullImages, off by default: every new container must pull its image, and so prove that it may use it.

use std::collections::HashSet;

use apimachinery::ApiResult;
use apimachinery::meta::ObjectExt as _;
use serde_json::Value;

use crate::{Attributes, Operation, Plugin};

const LISTS: [&str; 3] = ["initContainers", "containers", "ephemeralContainers"];

pub struct AlwaysPullImages;

fn containers(pod: &Value) -> impl Iterator<Item = &Value> {
    LISTS.iter().filter_map(|list| pod.get("spec")?.get(list)?.as_array()).flatten()
}

/// Whether the request brings an image that the pod did not have.
fn applies(a: &Attributes<'_>, pod: &Value, old: Option<&Value>) -> bool {
    let is_pod = a.is("", "pods") || a.is_sub("", "pods", "ephemeralcontainers");
    is_pod && matches!(a.operation, Operation::Create | Operation::Update) && {
        let known: HashSet<&str> = old.into_iter().flat_map(containers).map(|one| one.str_at("image")).collect();
        containers(pod).any(|container| !known.contains(container.str_at("image")))
    }
}

impl Plugin for AlwaysPullImages {
    fn name(&self) -> &'static str {
        "AlwaysPullImages"
    }

    fn mutate(&self, a: &Attributes<'_>, pod: &mut Value, old: Option<&Value>) -> ApiResult<()> {
        if !applies(a, pod, old) {
            return Ok(());
        }
        for (list, field, path) in
            LISTS.map(|list| (list, "imagePullPolicy", "")).into_iter().chain([("volumes", "pullPolicy", "/image")])
        {
            let items = pod.get_mut("spec").and_then(|spec| spec.get_mut(list)?.as_array_mut());
            for owner in items.into_iter().flatten().filter_map(|item| item.pointer_mut(path)?.as_object_mut()) {
                owner.insert(field.to_owned(), "Always".into());
            }
        }
        Ok(())
    }

    /// A webhook may have changed the policy again.
    fn validate(&self, a: &Attributes<'_>, object: Option<&Value>, old: Option<&Value>) -> ApiResult<()> {
        let Some(pod) = object.filter(|pod| applies(a, pod, old)) else { return Ok(()) };
        let volumes = pod.array_at("spec/volumes").iter().filter_map(|volume| volume.at("image/pullPolicy"));
        match containers(pod)
            .filter_map(|one| one.get("imagePullPolicy"))
            .chain(volumes)
            .find(|policy| *policy != "Always")
        {
            Some(policy) => Err(a.forbidden(
                object,
                format!("imagePullPolicy: Unsupported value: {policy}: supported values: \"Always\""),
            )),
            None => Ok(()),
        }
    }
}
