//! The settings in a move from k3s: [`moved`] collects those of a k3s machine, and [`old_nodes`] finds those that a new
//! cluster lacks.

mod given;
mod left_behind;
pub mod moved;
mod named_files;
pub mod old_nodes;
mod service;
