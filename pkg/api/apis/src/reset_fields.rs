//! Fields that a request to an endpoint cannot set: their writers never come to own them. Each strategy declares them beside the
//! function that resets them.

use apimachinery::managed::Filter;

pub const STATUS: Filter = Filter::Without(&[&["status"]]);
pub const SPEC: Filter = Filter::Without(&[&["spec"]]);
pub const SPEC_AND_LABELS: Filter = Filter::Without(&[&["spec"], &["metadata", "labels"]]);
pub const SPEC_AND_METADATA: Filter = Filter::Without(&[&["spec"], &["metadata"]]);
