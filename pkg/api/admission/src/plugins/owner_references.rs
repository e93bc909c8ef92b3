//! OwnerReferencesPermissionEnforcement, off by default. An owner reference can make the garbage collector delete an
//! object, or hold back the deletion of its owner. So it needs the permission for that.

use std::sync::Arc;

use apimachinery::ApiResult;
use apimachinery::meta::ObjectExt as _;
use serde_json::Value;

use crate::{Attributes, Authorizer, ObjectReader, Operation, PermissionCheck, Plugin};

pub struct OwnerReferencesPermissionEnforcement {
    pub reader: Arc<dyn ObjectReader>,
    pub authorizer: Arc<dyn Authorizer>,
}

fn owners(object: Option<&Value>) -> &[Value] {
    object.map_or(&[], |object| object.array_at("metadata/ownerReferences"))
}

fn blocks_deletion(owner: &Value) -> bool {
    owner["blockOwnerDeletion"] == true
}

impl OwnerReferencesPermissionEnforcement {
    fn may_finalize(&self, a: &Attributes<'_>, group: &str, resource: &str, namespace: &str, name: &str) -> bool {
        let check = PermissionCheck {
            user: a.user,
            verb: "update",
            group,
            resource,
            subresource: "finalizers",
            namespace,
            name,
        };
        self.authorizer.is_allowed(&check)
    }

    fn check_blocking(&self, a: &Attributes<'_>, object: Option<&Value>, owner: &Value) -> ApiResult<()> {
        if self.may_finalize(a, "*", "*", "", "*") {
            return Ok(());
        }

        let version = owner.api_version();
        let kind = owner.kind();
        let group = version.split_once('/').map_or("", |(group, _)| group);
        let Some(resource) = self.reader.resource_of_kind(group, kind) else {
            let why = format!(
                "cannot set blockOwnerDeletion in this case because cannot find RESTMapping for APIVersion {version} Kind {kind}"
            );
            return Err(a.forbidden(object, why));
        };

        let namespace = if resource.is_namespaced { a.namespace } else { "" };
        if self.may_finalize(a, group, &resource.plural, namespace, owner.str_at("name")) {
            return Ok(());
        }
        let why = "cannot set blockOwnerDeletion if an ownerReference refers to a resource you can't set finalizers on";
        Err(a.forbidden(object, why))
    }
}

impl Plugin for OwnerReferencesPermissionEnforcement {
    fn name(&self) -> &'static str {
        "OwnerReferencesPermissionEnforcement"
    }

    fn validate(&self, a: &Attributes<'_>, new: Option<&Value>, old: Option<&Value>) -> ApiResult<()> {
        let is_write = matches!(a.operation, Operation::Create | Operation::Update);
        if !is_write || a.is_sub("", "pods", "status") || owners(new) == owners(old) {
            return Ok(());
        }

        let Attributes { user, group, resource, subresource, namespace, name, .. } = *a;
        let deletion = PermissionCheck { user, verb: "delete", group, resource, subresource, namespace, name };
        if a.operation == Operation::Update && !self.authorizer.is_allowed(&deletion) {
            return Err(a.forbidden(new, "cannot set an ownerRef on a resource you can't delete"));
        }

        for owner in owners(new).iter().filter(|owner| blocks_deletion(owner)) {
            if !owners(old).iter().any(|known| known["uid"] == owner["uid"] && blocks_deletion(known)) {
                self.check_blocking(a, new, owner)?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::testing::{Allow, World, ask, run};

    #[test]
    fn owners_need_the_permissions_that_they_stand_for() {
        const DELETE: &str = "delete pods/p";
        const FINALIZE: &str = "update widgets/w";
        let owned = |blocks: bool| {
            let owner = json!({"apiVersion": "a.example/v1", "kind": "Widget", "name": "w", "uid": "1", "blockOwnerDeletion": blocks});
            json!({"metadata": {"ownerReferences": [owner]}})
        };

        for (old, new, allowed, passes) in [
            (None, owned(false), Allow(&[]), true),
            (None, owned(true), Allow(&[DELETE]), false),
            (None, owned(true), Allow(&[FINALIZE]), true),
            (Some(owned(true)), owned(true), Allow(&[]), true),
            (Some(owned(true)), json!({}), Allow(&[FINALIZE]), false),
            (Some(owned(true)), json!({}), Allow(&[DELETE]), true),
            (Some(owned(false)), owned(true), Allow(&[DELETE]), false),
            (Some(owned(false)), owned(true), Allow(&[DELETE, FINALIZE]), true),
        ] {
            let plugin = OwnerReferencesPermissionEnforcement { reader: World::new([]), authorizer: Arc::new(allowed) };
            let request = ask(if old.is_some() { Operation::Update } else { Operation::Create }, "", "pods").named("p");
            assert_eq!(run(&plugin, &request, &new, old.as_ref()).is_ok(), passes, "{old:?} to {new}");
        }
    }
}
