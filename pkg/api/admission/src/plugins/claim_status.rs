//! ResourceClaimStatus: the right to write a claim's status is not enough for all of it. The allocation needs the
//! subresource `binding`, and the devices of each driver the subresource `driver` with its name.

use std::collections::BTreeSet;
use std::sync::Arc;

use apimachinery::field::{Error, ErrorList, Path};
use apimachinery::meta::ObjectExt;
use apimachinery::{ApiError, ApiResult};
use serde_json::Value;

use crate::{Attributes, Authorizer, PermissionCheck, Plugin};

const GROUP: &str = "resource.k8s.io";
/// The node of the pod that a ServiceAccount's token belongs to.
const NODE_NAME: &str = "authentication.kubernetes.io/node-name";

pub struct ResourceClaimStatus(pub Arc<dyn Authorizer>);

impl ResourceClaimStatus {
    /// Admission cannot tell a patch from an update, and the request's own verb is already authorized.
    fn allows(&self, a: &Attributes<'_>, prefix: &str, subresource: &str, namespace: &str, name: &str) -> bool {
        ["update", "patch"].iter().any(|verb| {
            let user = a.user;
            let verb = &format!("{prefix}{verb}");
            self.0.is_allowed(&PermissionCheck {
                user,
                verb,
                group: GROUP,
                resource: a.resource,
                subresource,
                namespace,
                name,
            })
        })
    }
}

impl Plugin for ResourceClaimStatus {
    fn name(&self) -> &'static str {
        "ResourceClaimStatus"
    }

    fn validate(&self, a: &Attributes<'_>, claim: Option<&Value>, old: Option<&Value>) -> ApiResult<()> {
        let Some((claim, old)) = claim.zip(old).filter(|_| a.is_sub(GROUP, "resourceclaims", "status")) else {
            return Ok(());
        };
        let mut errors = ErrorList::new();
        let status = Path::new("status");
        let binds = claim.at("status/allocation") != old.at("status/allocation")
            || claim.array_at("status/reservedFor") != old.array_at("status/reservedFor");
        if binds && !self.allows(a, "", "binding", "", "") {
            let why = r#"changing status.allocation or status.reservedFor requires resource="resourceclaims/binding", verb="update" permission"#;
            errors.push(Error::forbidden(&status.child("allocation"), why));
        }
        let prefixes: &[&str] =
            if is_on_node_of(a, claim) { &["associated-node:", "arbitrary-node:"] } else { &["arbitrary-node:"] };
        // The devices of a claim go with its allocation.
        let drivers = changed_drivers(claim, old).into_iter().filter(|_| claim.at("status/allocation").is_some());
        for driver in drivers
            .filter(|driver| !prefixes.iter().any(|prefix| self.allows(a, prefix, "driver", a.namespace, driver)))
        {
            let verbs = prefixes.iter().map(|prefix| format!("{prefix}update")).collect::<Vec<_>>().join(" ");
            let needed = format!(
                r#"changing status.devices requires resource="resourceclaims/driver", verb="[{verbs}]" permission"#
            );
            let refusal = format!("User {:?} cannot arbitrary-node:update it", a.user.name);
            let why = format!("{needed}: the driver {driver:?} is forbidden: {refusal}");
            errors.push(Error::forbidden(&status.child("devices"), why));
        }
        if errors.is_empty() { Ok(()) } else { Err(ApiError::invalid(&a.served().kind, claim.name(), &errors)) }
    }
}

fn changed_drivers<'a>(new: &'a Value, old: &'a Value) -> BTreeSet<&'a str> {
    let new = new.array_at("status/devices");
    let old = old.array_at("status/devices");
    let changed =
        new.iter().filter(|device| !old.contains(device)).chain(old.iter().filter(|device| !new.contains(device)));
    changed.map(|device| device.str_at("driver")).collect()
}

/// Whether the user is a pod on the one node for which the claim is allocated.
fn is_on_node_of(a: &Attributes<'_>, claim: &Value) -> bool {
    let [term] = claim.array_at("status/allocation/nodeSelector/nodeSelectorTerms") else { return false };
    let ([field], []) = (term.array_at("matchFields"), term.array_at("matchExpressions")) else { return false };
    let ([node], Some([own])) = (field.array_at("values"), a.user.extra.get(NODE_NAME).map(Vec::as_slice)) else {
        return false;
    };
    let names_node = field.str_at("key") == "metadata.name" && field.str_at("operator") == "In";
    names_node && node == own && a.user.name.starts_with("system:serviceaccount:")
}

#[cfg(test)]
mod tests {
    use apimachinery::UserInfo;
    use serde_json::json;

    use super::*;
    use crate::Operation;
    use crate::testing::{Allow, ask, run};

    #[test]
    fn drivers_write_only_their_own_devices_on_their_own_node() {
        let term = json!({"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["n"]}]});
        let claim = |devices: Value| json!({"status": {"allocation": {"nodeSelector": {"nodeSelectorTerms": [term]}}, "devices": devices}});
        let passes = |rights, node: &str, new: &Value, old: &Value| {
            let mut user = UserInfo::new("system:serviceaccount:a:b", []);
            user.extra.insert(NODE_NAME.into(), vec![node.into()]);
            let request = ask(Operation::Update, GROUP, "resourceclaims").of("status").by(user);
            run(&ResourceClaimStatus(Arc::new(Allow(rights))), &request, new, Some(old)).is_ok()
        };
        let bare = claim(json!([]));
        let own = claim(json!([{"driver": "d"}]));
        let other = claim(json!([{"driver": "e"}]));
        let local = &["associated-node:patch resourceclaims/d"];
        assert!(passes(local, "n", &own, &bare));
        assert!(
            !passes(local, "m", &own, &bare) && !passes(local, "n", &other, &bare) && !passes(local, "n", &own, &other)
        );
        assert!(passes(&["arbitrary-node:update resourceclaims/d"], "m", &own, &bare));
        assert!(!passes(local, "n", &bare, &json!({})) && passes(&["update resourceclaims/"], "n", &bare, &json!({})));
    }
}
