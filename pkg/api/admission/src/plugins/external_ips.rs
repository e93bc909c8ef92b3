//! DenyServiceExternalIPs, off by default: Services cannot get new `externalIPs`, with which they could take over the
//! traffic to any address.

use std::collections::HashSet;

use apimachinery::ApiResult;
use apimachinery::meta::ObjectExt as _;
use serde_json::Value;

use crate::{Attributes, Plugin};

pub struct DenyServiceExternalIps;

impl Plugin for DenyServiceExternalIps {
    fn name(&self) -> &'static str {
        "DenyServiceExternalIPs"
    }

    fn validate(&self, a: &Attributes<'_>, object: Option<&Value>, old: Option<&Value>) -> ApiResult<()> {
        let Some(service) = object.filter(|_| a.is("", "services")) else { return Ok(()) };
        let known: HashSet<&Value> = old.into_iter().flat_map(|old| old.array_at("spec/externalIPs")).collect();
        if service.array_at("spec/externalIPs").iter().all(|address| known.contains(address)) {
            return Ok(());
        }
        Err(a.forbidden(object, "Use of external IPs is denied by admission control"))
    }
}
