//! Finds the policies that apply to a request.
//!
//! Policies, bindings and parameters are read from the store for each request, and expressions are compiled once per
//! version. So a new policy applies from the next request on; upstream's informers can lag behind the write by up to a
//! second.

use std::sync::Arc;

use apimachinery::GroupResource;
use serde_json::Value;

use super::binding::{Params, ParamsError, PolicyBinding};
use super::definition::{PolicyDefinition, PolicyRules};
use super::kinds::KindResolver;
use crate::compiled::CompiledCache;
use crate::exempt;
use crate::versions::RequestObjects;
use crate::versions::ServedEndpoint;
use crate::{Attributes, Authorizer, ObjectReader};

/// All policies of one kind.
pub struct ActivePolicies<R> {
    pub reader: Arc<dyn ObjectReader>,
    pub authorizer: Arc<dyn Authorizer>,
    pub kinds: Arc<dyn KindResolver>,
    resources: [GroupResource; 2],
    definitions: CompiledCache<PolicyDefinition<R>>,
    bindings: CompiledCache<PolicyBinding>,
}

/// A policy that applies to a request, with one of its bindings.
pub struct PolicyInvocation<R> {
    pub definition: Arc<PolicyDefinition<R>>,
    pub binding: Arc<PolicyBinding>,
    /// The version that the policy understands.
    pub served: ServedEndpoint,
    /// The policy is evaluated once for each.
    pub params: Vec<Params>,
}

/// A policy that cannot be evaluated.
pub struct PolicyConfigError<R> {
    pub definition: Arc<PolicyDefinition<R>>,
    /// Set if the binding is invalid.
    pub binding: Option<Arc<PolicyBinding>>,
    pub why: String,
}

impl<R> PolicyConfigError<R> {
    fn new(definition: &Arc<PolicyDefinition<R>>, binding: Option<&Arc<PolicyBinding>>, why: &str) -> Self {
        let what = if binding.is_some() { "binding" } else { "policy" };
        let why = format!("failed to configure {what}: {why}");
        Self { definition: definition.clone(), binding: binding.cloned(), why }
    }
}

pub type Active<R> = Result<PolicyInvocation<R>, PolicyConfigError<R>>;

impl<R: PolicyRules> ActivePolicies<R> {
    /// `policies` and `bindings` are the plural names of the resources.
    pub fn new(
        reader: Arc<dyn ObjectReader>,
        authorizer: Arc<dyn Authorizer>,
        kinds: Arc<dyn KindResolver>,
        [policies, bindings]: [&str; 2],
    ) -> Self {
        let resource = |plural| GroupResource::new("admissionregistration.k8s.io", plural);
        Self {
            reader,
            authorizer,
            kinds,
            resources: [resource(policies), resource(bindings)],
            definitions: CompiledCache::new(PolicyDefinition::new),
            bindings: CompiledCache::new(PolicyBinding::new),
        }
    }

    /// Returns what applies to the request, sorted by the policies' names. Without bindings, the usual case, this costs
    /// nothing.
    pub fn active(&self, a: &Attributes<'_>, objects: RequestObjects<'_>) -> Vec<Active<R>> {
        let [policies, bindings] = &self.resources;
        let bindings = self.reader.list(bindings, "");
        if bindings.is_empty() || exempt::from_policies(a.group, a.resource) {
            return Vec::new();
        }
        let bindings = self.bindings.of(bindings);
        let mut active = Vec::new();
        for definition in &*self.definitions.of(self.reader.list(policies, "")) {
            let mut own = bindings.iter().filter(|binding| binding.policy == definition.name).peekable();
            if own.peek().is_none() {
                continue;
            }
            match self.served(definition, a, objects) {
                Ok(None) => {}
                Ok(Some(served)) => {
                    active.extend(own.filter_map(|own| self.bound(definition, own, &served, a, objects)))
                }
                Err(why) => active.push(Err(PolicyConfigError::new(definition, None, &why))),
            }
        }
        active
    }

    /// Returns the version in which the policy sees the request, `None` if it does not match, or why the policy cannot
    /// be used.
    fn served(
        &self,
        definition: &PolicyDefinition<R>,
        a: &Attributes<'_>,
        objects: RequestObjects<'_>,
    ) -> Result<Option<ServedEndpoint>, String> {
        let served = definition.matcher.find(a, objects, &*self.reader).map_err(|error| error.to_string())?;
        match self.fault_of(definition).filter(|_| served.is_some()) {
            Some(why) => Err(why),
            None => Ok(served),
        }
    }

    /// Combines a policy with one of its bindings; `None` if the binding does not match the request.
    fn bound(
        &self,
        definition: &Arc<PolicyDefinition<R>>,
        binding: &Arc<PolicyBinding>,
        served: &ServedEndpoint,
        a: &Attributes<'_>,
        objects: RequestObjects<'_>,
    ) -> Option<Active<R>> {
        let params = match binding.matcher.find(a, objects, &*self.reader) {
            Ok(None) => return None,
            Ok(Some(_)) => binding
                .params(definition.params.as_ref(), a.namespace, &*self.reader, &*self.kinds)
                .map_err(|error| error.to_string()),
            Err(error) => Err(error.to_string()),
        };
        let invocation = |params| PolicyInvocation {
            definition: definition.clone(),
            binding: binding.clone(),
            served: served.clone(),
            params,
        };
        Some(params.map(invocation).map_err(|why| PolicyConfigError::new(definition, Some(binding), &why)))
    }

    /// Why a policy cannot be used at all.
    fn fault_of(&self, definition: &PolicyDefinition<R>) -> Option<String> {
        let kind = definition.params.as_ref().filter(|kind| self.kinds.resource_of(kind).is_none());
        let unknown = kind.map(|kind| ParamsError::UnknownKind(kind.clone()).to_string());
        unknown.or_else(|| definition.rules.as_ref().err().map(ToString::to_string))
    }
}

/// The value of `params` in expressions: null if the policy can have parameters but has none.
pub fn given(params: &Params, kind: bool) -> Option<&Value> {
    static NONE: Value = Value::Null;
    params.as_deref().or(kind.then_some(&NONE))
}
