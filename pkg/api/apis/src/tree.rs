//! Short functions to read and fill object trees, and views of objects with many fields.

pub use apimachinery::tree::*;

/// Declares a view of objects with many fields, most of which are usually missing. One walk finds all fields that are
/// needed, instead of a search for each. A missing field reads as null.
macro_rules! view {
    ($(#[$attribute:meta])* $visibility:vis struct $name:ident { $($field:ident: $key:literal,)* }) => {
        $(#[$attribute])*
        #[derive(Clone, Copy)]
        $visibility struct $name<'a> {
            $($visibility $field: &'a serde_json::Value,)*
        }

        impl<'a> $name<'a> {
            $visibility fn of(object: &'a serde_json::Value) -> Self {
                let mut view = Self { $($field: &serde_json::Value::Null,)* };
                for (key, value) in object.as_object().into_iter().flatten() {
                    match key.as_str() {
                        $($key => view.$field = value,)*
                        _ => {}
                    }
                }
                view
            }
        }
    };
}
pub(crate) use view;
