//! Rows of `flowcontrol.apiserver.k8s.io`. Follows `k8s.io/kubernetes/pkg/apis/flowcontrol`.

mod level;
mod schema;

use apimachinery::Object;
use apimachinery::field::{Error, ErrorList, Path};
use apimachinery::validation::repeats;

use crate::resource::{ResourceRow, Subresource};
use crate::tree::JsonFields;

const fn row(plural: &'static str, singular: &'static str, kind: &'static str) -> ResourceRow {
    ResourceRow {
        subresources: &[Subresource::STATUS],
        ..ResourceRow::cluster("flowcontrol.apiserver.k8s.io", "v1", plural, singular, kind)
    }
}

pub const ROWS: &[ResourceRow] = &[schema::ROW, level::ROW];

/// Checks the conditions of a status, which have their own types.
fn conditions(object: &Object) -> ErrorList {
    let mut errors = ErrorList::new();
    let list = object.field("status").list("conditions");
    let is_repeated = repeats(list.iter().map(|item| item.text("type")));
    for (i, condition) in list.iter().enumerate() {
        let at = Path::new("status").child("conditions").index(i).child("type");
        let kind = condition.text("type");
        if is_repeated[i] {
            errors.push(Error::duplicate(&at, kind));
        }
        if kind.is_empty() {
            errors.push(Error::required(&at, "must not be empty"));
        }
    }
    errors
}

#[cfg(test)]
mod tests;
