//! Tells whether the stored text of an object has all fields that Go always writes. Old objects lack some.

use apimachinery::compact::JsonCursor;

use crate::present::always_present;
use crate::table::{Type, TypeContainer};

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
    fn only_complete_text_is_verbatim() {
        for (name, text, verbatim) in [
            ("ContainerState", r#"{"running":{"startedAt":null}}"#, true),
            ("ContainerState", r#"{"running":{}}"#, false),
            ("PodSecurityContext", r#"{"sysctls":[{"name":"a","value":""}]}"#, true),
            ("PodSecurityContext", r#"{"sysctls":[{"name":"a","value":""},{"name":"b"}]}"#, false),
            ("TypedLocalObjectReference", r#"{"apiGroup":"","kind":"K","name":"a"}"#, true),
            ("TypedLocalObjectReference", r#"{"apiGroup":null,"kind":"K","name":"a"}"#, true),
            ("ContainerImage", r#"{"names":[]}"#, false),
            ("ContainerImage", r#"{"names":null}"#, true),
        ] {
            let type_ = Type::by_name(&format!("io.k8s.api.core.v1.{name}")).unwrap();
            assert_eq!(is_verbatim(type_, text.as_bytes()), verbatim, "{text}");
        }
    }
}
