//! The few directives of nginx that published Ingresses have in their snippets: `return`, `rewrite`, `allow`, `deny`
//! and those for headers. A snippet with any other directive is refused as a whole.
//!
//! [`words`] splits the text, [`parse`] builds the [`directives`], and [`run`] applies them in the order of nginx's phases.

mod directives;
mod parse;
mod run;
mod words;

pub use self::directives::Snippet;
pub use self::parse::{PATTERN_SIZE_MAX, SnippetPlace, keeps_nobody_out, only_adds_headers};
pub use self::run::RouteSnippets;
pub(crate) use self::run::{SnippetHeaders, SnippetRequest, SnippetStep};
pub use self::words::SnippetError;
