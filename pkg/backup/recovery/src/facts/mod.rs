//! Reads the facts for a plan. That changes nothing.

pub mod backups;
pub mod deletions;
pub mod hand_written;
pub mod objects;
pub mod states;
pub mod volumes;
