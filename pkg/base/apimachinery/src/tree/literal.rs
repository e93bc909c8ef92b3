//! JSON literals as data. `serde_json::json!` compiles to code that allocates, inserts and drops for each entry. The
//! macro here takes the same syntax, and only lists the entries for one function that builds all trees.

use serde::Serialize;
use serde_json::{Map, Value};

/// A literal, with references to the expressions in it.
#[doc(hidden)]
pub enum Literal<'a> {
    Null,
    Object(&'a [(&'a str, Literal<'a>)]),
    Array(&'a [Literal<'a>]),
    Other(&'a dyn ToValue),
}

#[doc(hidden)]
pub trait ToValue {
    fn to_json_value(&self) -> Value;
}

impl<T: Serialize> ToValue for T {
    /// Never inlined, so that a crate links to the copy of a crate below it, at every level of optimisation.
    #[inline(never)]
    fn to_json_value(&self) -> Value {
        self.serialize(serde_json::value::Serializer).expect("the keys of its maps are texts")
    }
}

impl Literal<'_> {
    pub fn build(&self) -> Value {
        match *self {
            Self::Null => Value::Null,
            Self::Object(entries) => {
                let mut object = Map::new();
                for (key, value) in entries {
                    object.insert((*key).to_owned(), value.build());
                }
                Value::Object(object)
            }
            Self::Array(items) => Value::Array(items.iter().map(Self::build).collect()),
            Self::Other(value) => value.to_json_value(),
        }
    }
}

/// Builds a `Value` as `serde_json::json!` does.
#[doc(hidden)]
#[macro_export]
macro_rules! json_literal {
    (@value null) => { $crate::tree::Literal::Null };
    (@value [$($items:tt)*]) => { $crate::tree::Literal::Array(&$crate::json_literal!(@items [] $($items)*)) };
    (@value {$($entries:tt)*}) => { $crate::tree::Literal::Object(&$crate::json_literal!(@entries [] () $($entries)*)) };
    // The second reference makes a trait object of a `str` or a slice, too.
    (@value $other:expr) => { $crate::tree::Literal::Other(&&$other) };

    // What is done stands in brackets. A value of one token may be `null`, an array or an object.
    (@items [$($done:expr,)*]) => { [$($done),*] };
    (@items [$($done:expr,)*] $item:tt $(, $($rest:tt)*)?) => {
        $crate::json_literal!(@items [$($done,)* $crate::json_literal!(@value $item),] $($($rest)*)?)
    };
    (@items [$($done:expr,)*] $item:expr $(, $($rest:tt)*)?) => {
        $crate::json_literal!(@items [$($done,)* $crate::json_literal!(@value $item),] $($($rest)*)?)
    };

    // The tokens of the next key gather in parentheses.
    (@entries [$($done:expr,)*] ()) => { [$($done),*] };
    (@entries [$($done:expr,)*] ($($key:tt)+) : $value:tt $(, $($rest:tt)*)?) => {
        $crate::json_literal!(@entries [$($done,)* (&$($key)+, $crate::json_literal!(@value $value)),] () $($($rest)*)?)
    };
    (@entries [$($done:expr,)*] ($($key:tt)+) : $value:expr $(, $($rest:tt)*)?) => {
        $crate::json_literal!(@entries [$($done,)* (&$($key)+, $crate::json_literal!(@value $value)),] () $($($rest)*)?)
    };
    (@entries [$($done:expr,)*] ($($key:tt)*) $next:tt $($rest:tt)*) => {
        $crate::json_literal!(@entries [$($done,)*] ($($key)* $next) $($rest)*)
    };

    // The statement ends the borrows, which the caller's expression might otherwise keep across an `await`.
    ($($json:tt)+) => {{
        let tree = $crate::json_literal!(@value $($json)+).build();
        tree
    }};
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_trees_are_those_of_serde_json() {
        macro_rules! same {
            ($($json:tt)+) => { assert_eq!(crate::tree::json!($($json)+), serde_json::json!($($json)+)) };
        }
        const KEY: &str = "constant";
        let name = "web".to_owned();
        let numbers = [1, 2];

        same!(null);
        same!(name);
        same!([]);
        same!([null, true, -1, 0.5, [{}], numbers[..], name[1..], None::<u8>,]);
        same!({ "a": null, "b": { "c": [1 + 1, name] }, "a": if name.is_empty() { "no" } else { "yes" }, });
        same!({ KEY: 1, name.as_str(): 2, (format!("{name}s")): 3 });
    }
}
