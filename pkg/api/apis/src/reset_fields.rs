//! Fields that a request to an endpoint cannot set: their writers never come to own them. Each strategy declares them beside the
//! function that resets them.

use apimachinery::managed::OwnershipFilter;

pub const STATUS: OwnershipFilter = OwnershipFilter::Without(&[&["status"]]);
pub const SPEC: OwnershipFilter = OwnershipFilter::Without(&[&["spec"]]);
pub const SPEC_AND_LABELS: OwnershipFilter = OwnershipFilter::Without(&[&["spec"], &["metadata", "labels"]]);
pub const SPEC_AND_METADATA: OwnershipFilter = OwnershipFilter::Without(&[&["spec"], &["metadata"]]);
