//! Validation of objects against their namespace.

use apimachinery::field::ErrorList;
use serde_json::Value;

use crate::call::WriteCall;
use crate::{Registry, keys};

impl Registry {
    /// Validates a write for kinds that depend on their namespace; `old` is `None` on creation. A missing namespace
    /// allows nothing.
    pub(crate) fn refused_by_namespace(&self, call: &WriteCall<'_>, new: &Value, old: Option<&Value>) -> ErrorList {
        if !call.resource.strategy.asks_namespace() {
            return ErrorList::new();
        }
        let row = self.built_in.resource("", "namespaces");
        let stored = row.and_then(|row| self.storage.get(&keys::object(row, "", call.namespace)));
        let namespace = stored.map_or(Value::Null, |stored| stored.decode());
        call.resource.strategy.validate_in_namespace(new, old, &namespace)
    }
}
