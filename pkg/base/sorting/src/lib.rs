//! Sorting that is compiled once. The standard library compiles its sort anew for each comparison, and also inside each
//! `collect()` into a B-tree: several kilobytes each time. [`Sort`] and [`CollectTree`] cost a few hundred bytes.
//!
//! Each comparison is an indirect call, so a hot path that sorts many items keeps the standard library's sort.

mod slices;
mod trees;

pub use slices::Sort;
pub use trees::{CollectTree, Tree};
