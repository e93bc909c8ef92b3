//! Gateways share an address only if all their listeners are distinct. Otherwise the routes of a private Gateway would
//! answer the clients of a public one.

use std::collections::{BTreeSet, HashMap};
use std::net::IpAddr;

use component_helpers::meta::Condition;

use super::addresses::NOT_USABLE;
use super::listeners::LISTENERS_MAX;
use super::references::ConditionFault;
use super::types::Gateway;

/// The Gateway of each address, port and host.
#[derive(Default)]
pub struct TakenListeners<'a>(HashMap<(Option<IpAddr>, u16, &'a str), &'a Gateway>);

impl<'a> TakenListeners<'a> {
    /// Takes all listeners of a Gateway, or none. One that is not served counts too, so that its fault opens no other.
    pub fn take(&mut self, gateway: &'a Gateway, places: &BTreeSet<Option<IpAddr>>) -> Result<(), ConditionFault> {
        let listeners = gateway.spec.listeners.iter().take(LISTENERS_MAX);
        let listeners = listeners.filter(|one| matches!(one.protocol.as_str(), "HTTP" | "HTTPS"));
        let wanted = listeners.flat_map(|one| places.iter().map(|place| (*place, one.port, one.hostname.as_str())));
        if let Some(((_, port, _), older)) = wanted.clone().find_map(|key| Some((key, self.0.get(&key)?))) {
            let message = format!(
                "the older Gateway {} has the same address, and a listener with port {port} and the same hostname; only \
                 the pool in load-balancer-addresses gives each Gateway its own",
                older.metadata.key()
            );
            return Err(ConditionFault::new(NOT_USABLE, message));
        }
        self.0.extend(wanted.map(|key| (key, gateway)));
        Ok(())
    }
}

/// The order of age. Times have only seconds, so the status keeps an earlier decision between Gateways of the same second.
/// Until there is one, their versions tell which was written first.
pub fn seniority(gateway: &Gateway) -> impl Ord {
    let metadata = &gateway.metadata;
    let programmed = gateway.status.conditions.iter().find(|condition| condition.kind == "Programmed");
    let standing = match programmed {
        Some(Condition { status, .. }) if status == "True" => 0,
        Some(Condition { reason, .. }) if reason == NOT_USABLE => 2,
        _ => 1,
    };
    (&metadata.creation_timestamp, standing, metadata.resource_version.parse::<u64>().ok(), metadata.creation_order())
}
