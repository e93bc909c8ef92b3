//! The width of a request: the number of seats that it takes.
//!
//! Most take one. Lists, and watches that start with the current objects, take one per hundred objects, which is
//! upstream's `objectsPerSeat`. The store counts the objects, so the estimate is exact except for selectors. Upstream
//! also charges writes for the watchers that they wake. Here a watcher only costs a pointer, so writes take one seat.

use crate::http::path::RequestInfo;
use crate::http::query::QueryParameters;

const OBJECTS_PER_SEAT: usize = 100;

/// `count` returns the number of objects in the requested range.
pub fn width(info: &RequestInfo<'_>, query: &QueryParameters<'_>, count: impl FnOnce() -> usize) -> u32 {
    let lists = match info.verb {
        "list" => true,
        "watch" => match query.get("sendInitialEvents") {
            "" => matches!(query.get("resourceVersion"), "" | "0"),
            _ => query.is_true("sendInitialEvents"),
        },
        _ => false,
    };
    let fields = query.get("fieldSelector");
    if !lists || !info.is_resource || !info.name.is_empty() || fields.starts_with("metadata.name=") {
        return 1;
    }
    let stored = count();
    let selects = !fields.is_empty() || !query.get("labelSelector").is_empty();
    let limit = query.get("limit").parse().ok().filter(|limit| *limit > 0 && !selects && info.verb == "list");
    let objects = limit.map_or(stored, |limit: usize| limit.min(stored));
    u32::try_from(objects.div_ceil(OBJECTS_PER_SEAT)).unwrap_or(u32::MAX).max(1)
}

#[cfg(test)]
mod tests {
    use http::Method;

    use super::*;

    #[test]
    fn the_width_of_a_list_depends_on_the_number_of_objects() {
        for (method, path, query, want) in [
            (Method::GET, "/api/v1/pods", "", 25),
            (Method::GET, "/api/v1/pods", "limit=500", 5),
            (Method::GET, "/api/v1/pods", "limit=5000", 25),
            (Method::GET, "/api/v1/pods", "limit=0", 25),
            (Method::GET, "/api/v1/pods", "limit=500&labelSelector=a", 25),
            (Method::GET, "/api/v1/pods", "fieldSelector=metadata.name%3Da", 1),
            (Method::GET, "/api/v1/pods", "watch=1", 25),
            (Method::GET, "/api/v1/pods", "watch=1&resourceVersion=0", 25),
            (Method::GET, "/api/v1/pods", "watch=1&resourceVersion=7", 1),
            (Method::GET, "/api/v1/pods", "watch=1&resourceVersion=7&sendInitialEvents=true", 25),
            (Method::GET, "/api/v1/pods", "watch=1&sendInitialEvents=false", 1),
            (Method::GET, "/api/v1/namespaces/a/pods/b", "", 1),
            (Method::POST, "/api/v1/namespaces/a/pods", "", 1),
            (Method::GET, "/apis", "", 1),
        ] {
            let query = QueryParameters::parse(query);
            let info = RequestInfo::parse(&method, path, &query);
            assert_eq!(width(&info, &query, || 2500), want, "{path} {query:?}");
        }
        let query = QueryParameters::parse("");
        assert_eq!(width(&RequestInfo::parse(&Method::GET, "/api/v1/pods", &query), &query, || 0), 1);
    }
}
