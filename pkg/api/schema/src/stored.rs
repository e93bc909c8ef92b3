//! How the stored text of an object may differ from what clients read: it may lack fields that Go always writes.
//!
//! Earlier releases left many of them out. This one leaves out the few nulls that those releases cannot handle, because
//! their servers share the store during an upgrade.

use apimachinery::compact::JsonCursor;
use serde_json::Value;

use crate::present::{add_unset, always_present};
use crate::table::{Field, Type, TypeContainer};
use crate::walk::walk_mut;

/// Fields whose `null` the gateway of 0.2.0, or the proxy, DNS and scheduler of 0.1.0 cannot read. They would miss all
/// further objects of the kind.
const UNREADABLE_NULLS: &[(&str, &str)] = &[
    ("ContainerImage", "names"),
    ("CustomResourceDefinitionCondition", "lastTransitionTime"),
    ("EndpointSlice", "endpoints"),
    ("EndpointSlice", "ports"),
];

/// Whether a `null` in this field stays out of the store. Servers up to 0.2.0 drop a null pointer from an update, and
/// would then refuse it for changing an immutable spec.
fn is_withheld(of: Type, field: Field) -> bool {
    field.is_null_pointer() || UNREADABLE_NULLS.contains(&(of.short_name(), field.name()))
}

/// Adds the fields that Go always writes, except the nulls that stay out of the store.
pub fn prepare(type_: Type, object: &mut Value) {
    if let Value::Object(map) = object {
        walk_mut(type_, map, &mut |of, map| {
            add_unset(of, map);
            map.retain(|name, value| !(value.is_null() && of.field(name).is_some_and(|field| is_withheld(of, field))));
        });
    }
}

/// Whether compact JSON can be both stored and served as it is. Builds no tree.
pub fn is_verbatim(type_: Type, text: &[u8]) -> bool {
    pass_struct(type_, &mut JsonCursor::new(text)).is_some()
}

/// Moves past a struct; `None` if it is not verbatim.
fn pass_struct(of: Type, cursor: &mut JsonCursor<'_>) -> Option<()> {
    let mut written = 0;
    cursor.fields(|cursor, name| {
        let Some(field) = of.field(std::str::from_utf8(name).ok()?) else { return cursor.skip().map(drop) };
        written += usize::from(field.is_always_written());
        match (cursor.rest(), field.container(), field.target()) {
            ([b'n', ..], ..) if is_withheld(of, field) => None,
            ([b'[', b']', ..], TypeContainer::List, _) if field.is_always_written() => None,
            ([b'{', ..], TypeContainer::One, Some(inner)) => pass_struct(inner, cursor),
            ([b'[', ..], TypeContainer::List, Some(inner)) => cursor.items(|cursor| pass_struct(inner, cursor)),
            ([b'{', ..], TypeContainer::Map, Some(inner)) => cursor.fields(|cursor, _| pass_struct(inner, cursor)),
            _ => cursor.skip().map(drop),
        }
    })?;
    (written == always_present(of.id()).len()).then_some(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_complete_text_without_withheld_nulls_is_verbatim() {
        for (name, text, verbatim) in [
            ("ContainerState", r#"{"running":{"startedAt":null}}"#, true),
            ("ContainerState", r#"{"running":{}}"#, false),
            ("PodSecurityContext", r#"{"sysctls":[{"name":"a","value":""}]}"#, true),
            ("PodSecurityContext", r#"{"sysctls":[{"name":"a","value":""},{"name":"b"}]}"#, false),
            ("TypedLocalObjectReference", r#"{"apiGroup":"","kind":"K","name":"a"}"#, true),
            ("TypedLocalObjectReference", r#"{"apiGroup":null,"kind":"K","name":"a"}"#, false),
            ("ContainerImage", r#"{"names":[]}"#, false),
            ("ContainerImage", r#"{"names":null}"#, false),
        ] {
            let type_ = Type::by_name(&format!("io.k8s.api.core.v1.{name}")).unwrap();
            assert_eq!(is_verbatim(type_, text.as_bytes()), verbatim, "{text}");
        }
    }
}
