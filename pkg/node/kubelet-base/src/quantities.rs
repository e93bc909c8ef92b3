//! Quantities of the API as numbers.

use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

/// The quantity in thousandths; 0 if it does not parse, which validation prevents.
pub fn milli(quantity: &Quantity) -> i64 {
    parse(quantity).map_or(0, |q| q.milli_value())
}

/// The quantity in whole units, rounded up.
pub fn whole(quantity: &Quantity) -> i64 {
    parse(quantity).map_or(0, |q| q.value())
}

pub(crate) fn parse(quantity: &Quantity) -> Option<apimachinery::quantity::Quantity> {
    apimachinery::quantity::Quantity::parse(&quantity.0).ok()
}
