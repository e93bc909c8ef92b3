//! Gives the fields that an import has written back to their managers. Otherwise the next server-side apply of Helm or Flux
//! would end in a conflict with the import.

use apimachinery::meta::ObjectExt as _;
use serde_json::{Value, json};

use crate::cluster::ClusterApi;
use crate::error::ImportError;

/// Its entry in an object says that the import has created the object and not finished it.
pub const CREATOR: &str = "coracle-import";
/// Controllers write the status meanwhile.
const ATTEMPTS_MAX: usize = 20;

fn entries(object: &Value) -> &[Value] {
    object.array_at("metadata/managedFields")
}

pub fn is_unfinished(object: &Value) -> bool {
    entries(object).iter().any(|entry| entry["manager"] == CREATOR)
}

/// `current` is the object at `path`. It keeps the managers of its status, and gets all others of `original`.
pub async fn restore(
    cluster: &ClusterApi,
    path: &str,
    original: &Value,
    mut current: Value,
) -> Result<(), ImportError> {
    let is_status = |entry: &&Value| entry["subresource"] == "status";
    for attempts_left in (0..ATTEMPTS_MAX).rev() {
        let of_status = entries(&current).iter().filter(is_status).filter(|entry| entry["manager"] != CREATOR);
        let mut wanted: Vec<_> =
            entries(original).iter().filter(|entry| !is_status(entry)).chain(of_status).cloned().collect();
        // An empty list would change nothing.
        wanted.extend(wanted.is_empty().then(|| json!({})));
        let patch = json!({"metadata": {"resourceVersion": current.resource_version(), "managedFields": wanted}});
        match cluster.send("PATCH", path, &patch).await {
            Err(error) if error.code() == Some(409) && attempts_left > 0 => current = cluster.get(path).await?,
            outcome => return outcome.map(drop),
        }
    }
    Ok(())
}
