//! Rules and types of the core kinds that several loops share, so that the loops cannot disagree about them.
//!
//! It must not know its callers, and it writes nothing. Start reading at [`scheduling`].

pub mod scheduling;
pub mod services;
