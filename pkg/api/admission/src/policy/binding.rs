//! Bindings: where a policy applies, and with which parameters.

use std::sync::Arc;

use apimachinery::GroupVersionKind;
use apimachinery::labels::{LabelSelector, SelectorError};
use apimachinery::meta::ObjectExt as _;
use serde_json::Value;

use super::KindResolver;
use crate::ObjectReader;
use crate::matching::RequestMatcher;

pub struct PolicyBinding {
    pub name: String,
    /// The name of the policy.
    pub policy: String,
    pub matcher: RequestMatcher,
    /// The effects of a failed validation: `Deny`, `Warn`, `Audit`.
    pub actions: Vec<String>,
    params: Option<ParamRef>,
}

/// Selects the objects that are parameters.
struct ParamRef {
    name: String,
    namespace: String,
    selector: Option<Result<LabelSelector, SelectorError>>,
    /// If there are none, the request is refused.
    is_required: bool,
}

/// The parameters of one evaluation, if any.
pub type Params = Option<Arc<Value>>;

impl PolicyBinding {
    pub fn new(binding: &Value) -> Self {
        let nothing = Value::Null;
        let spec = binding.get("spec").unwrap_or(&nothing);
        let selector = |reference: &Value| {
            let selector = reference.get("selector").filter(|selector| selector.is_object())?;
            Some(LabelSelector::from_value(Some(selector)))
        };
        let params = spec.get("paramRef").filter(|reference| reference.is_object()).map(|reference| ParamRef {
            name: reference.str_at("name").to_owned(),
            namespace: reference.str_at("namespace").to_owned(),
            selector: selector(reference),
            is_required: reference.str_at("parameterNotFoundAction") == "Deny",
        });
        Self {
            name: binding.name().to_owned(),
            policy: spec.str_at("policyName").to_owned(),
            matcher: RequestMatcher::of_resources(spec.get("matchResources").unwrap_or(&nothing)),
            actions: spec.array_at("validationActions").iter().filter_map(Value::as_str).map(str::to_owned).collect(),
            params,
        }
    }

    /// Returns the parameters; the policy is evaluated once for each. `namespace` is that of the request.
    ///
    /// # Errors
    ///
    /// Explains in upstream's words why the parameters cannot be used.
    pub fn params(
        &self,
        kind: Option<&GroupVersionKind>,
        namespace: &str,
        reader: &dyn ObjectReader,
        kinds: &dyn KindResolver,
    ) -> Result<Vec<Params>, ParamsError> {
        let (Some(kind), Some(reference)) = (kind, &self.params) else { return Ok(vec![None]) };
        let Some((resource, is_namespaced)) = kinds.resource_of(kind) else {
            return Err(ParamsError::UnknownKind(kind.clone()));
        };
        let namespace = match (is_namespaced, reference.namespace.as_str()) {
            (false, "") => "",
            (false, _) => {
                return Err(ParamsError::ClusterScoped);
            }
            (true, "") if namespace.is_empty() => {
                return Err(ParamsError::NoNamespace);
            }
            (true, "") => namespace,
            (true, named) => named,
        };
        let found: Vec<Params> = match &reference.selector {
            None => reader.get(&resource, namespace, &reference.name).into_iter().map(Some).collect(),
            Some(selector) => {
                let selector = selector.as_ref().map_err(Clone::clone)?;
                let all = reader.list(&resource, namespace).into_iter();
                all.filter(|object| selector.matches_map(object.labels())).map(Some).collect()
            }
        };
        if found.is_empty() && reference.is_required {
            return Err(ParamsError::NotFound);
        }
        Ok(found)
    }
}

/// Why the parameters of a binding cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum ParamsError {
    #[error("failed to find resource referenced by paramKind: '{}/{}, Kind={}'", .0.group, .0.version, .0.kind)]
    UnknownKind(GroupVersionKind),
    #[error("paramRef.namespace must not be provided for a cluster-scoped `paramKind`")]
    ClusterScoped,
    #[error("cannot use namespaced paramRef in policy binding that matches cluster-scoped resources")]
    NoNamespace,
    #[error(transparent)]
    Selector(#[from] SelectorError),
    #[error("no params found for policy binding with `Deny` parameterNotFoundAction")]
    NotFound,
}
