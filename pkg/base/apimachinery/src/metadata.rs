//! Validates the metadata of whole objects, including embedded ones. Follows `k8s.io/apimachinery/pkg/api/validation`.

use serde_json::{Map, Value};

use crate::field::{Error, ErrorList, Path};
use crate::validation::{is_qualified_name, is_valid_label_value};

/// Checks keys and values of a map of labels; `path` is the map itself.
pub fn labels(errors: &mut ErrorList, path: &Path, labels: &Value) {
    let Some(labels) = labels.as_object() else { return };
    for (key, value) in labels {
        let value = value.as_str().unwrap_or("");
        errors.extend(is_qualified_name(key).into_iter().map(|e| Error::invalid(path, key.as_str(), e)));
        errors.extend(is_valid_label_value(value).into_iter().map(|e| Error::invalid(path, value, e)));
    }
}

/// Size limit for all annotations, in bytes.
const ANNOTATIONS_MAX: usize = 256 * 1024;

/// Checks keys and total size of a map of annotations.
pub fn annotations(errors: &mut ErrorList, path: &Path, annotations: &Value) {
    for key in annotations.as_object().into_iter().flat_map(Map::keys) {
        let reasons = is_qualified_name(&key.to_lowercase());
        errors.extend(reasons.into_iter().map(|e| Error::invalid(path, key.as_str(), e)));
    }
    annotations_size(errors, path, annotations);
}

/// Checks the total size of a map of annotations.
pub fn annotations_size(errors: &mut ErrorList, path: &Path, annotations: &Value) {
    let entries = annotations.as_object().into_iter().flatten();
    let total: usize = entries.map(|(key, value)| key.len() + value.as_str().map_or(0, str::len)).sum();
    if total > ANNOTATIONS_MAX {
        errors.push(Error::too_long(path, ANNOTATIONS_MAX));
    }
}
