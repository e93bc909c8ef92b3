//! A definition without its schemas.

use apimachinery::meta::ObjectExt;
use serde_json::{Map, Value};

use crate::approval::ANNOTATION;

/// Fields of a version that affect more than its own objects.
const OF_VERSIONS: [&str; 3] = ["name", "served", "storage"];

/// Keeps only the parts of a definition that its status and those of others depend on. Schemas, columns and the last
/// applied configuration are most of its size.
pub fn outline(mut definition: Value) -> Value {
    let metadata = definition.metadata_mut();
    metadata.remove("managedFields");
    keep(metadata.get_mut("annotations"), &[ANNOTATION]);
    if let Some(Value::Array(versions)) = definition.pointer_mut("/spec/versions") {
        versions.iter_mut().for_each(|version| keep(Some(version), &OF_VERSIONS));
    }
    definition
}

fn keep(map: Option<&mut Value>, names: &[&str]) {
    if let Some(Value::Object(map)) = map {
        // Builds a new map, because a shrunk one keeps its capacity.
        *map =
            std::mem::take(map).into_iter().filter(|(name, _)| names.contains(&name.as_str())).collect::<Map<_, _>>();
    }
}
