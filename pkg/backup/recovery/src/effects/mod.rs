//! Carries plans out. Each effect can be repeated.

pub mod data;
pub(crate) mod dry_run;
pub mod hold;
pub mod journal;
pub mod machines;
pub(crate) mod objects;
