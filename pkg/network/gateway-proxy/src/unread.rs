//! What becomes of an annotation that the gateway does not apply.

use crate::protections::{asks_for_protection, letters_of};
use crate::snippets::keeps_nobody_out;

/// Whether a route must be closed if the gateway does not apply this annotation.
pub fn closes_if_unread(key: &str, value: &str) -> bool {
    asks_for_protection(key, value) && !(letters_of(key).contains("snippet") && keeps_nobody_out(value))
}
