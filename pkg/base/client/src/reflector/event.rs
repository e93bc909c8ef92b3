//! The events of a watch.

use std::borrow::Cow;

use apimachinery::json::RawJson;
use serde::Deserialize;

/// One line of a watch. The object remains text until its type is known.
#[derive(Deserialize)]
pub(super) struct WatchLine<'a> {
    #[serde(rename = "type", borrow)]
    pub(super) kind: Cow<'a, str>,
    #[serde(borrow)]
    pub(super) object: RawJson<'a>,
}

/// Returns the type and the object of a line, if it looks like those of all known servers. This needs no pass over the
/// object. If the line has other fields, the object is no valid JSON.
pub(super) fn usual(line: &str) -> Option<(&str, &str)> {
    let (kind, rest) = line.strip_prefix(r#"{"type":""#)?.split_once('"')?;
    let object = rest.strip_prefix(r#","object":"#)?.trim_end().strip_suffix('}')?;
    Some((kind, object))
}

#[derive(Deserialize)]
pub(super) struct JustRevision {
    pub(super) metadata: BookmarkMeta,
}

#[derive(Deserialize)]
pub(super) struct BookmarkMeta {
    #[serde(default, rename = "resourceVersion")]
    pub(super) resource_version: String,
}

#[cfg(test)]
mod tests {
    use apimachinery::json;

    use super::*;

    /// The items of a list are read in the same way.
    #[test]
    fn an_object_may_have_the_private_key_of_serde_json() {
        let object = r#"{"data":{"$serde_json::private::RawValue":"x"}}"#;
        let line = format!(r#"{{"type":"ADDED","object":{object}}}"#);
        assert_eq!(json::from_str_borrowed::<WatchLine<'_>>(&line).unwrap().object, RawJson(object));
    }
}
