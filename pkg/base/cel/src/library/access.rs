//! Authorizer checks. The caller of the evaluation provides the authorizer.

use std::fmt;
use std::sync::Arc;

use apimachinery::validation::{is_dns1123_label, is_dns1123_subdomain};

use super::{Function, of};
use crate::failure::{EvalError, Outcome};
use crate::run::{CostMeter, one, prices};
use crate::value::Value;

pub const TABLE: &[Function] = &[
    of("path", path, one),
    of("group", group, one),
    of("serviceAccount", service_account, one),
    of("resource", resource, one),
    of("subresource", |_, args| narrow(args, |access, text| access.subresource = text), one),
    of("namespace", |_, args| narrow(args, |access, text| access.namespace = text), one),
    of("name", |_, args| narrow(args, |access, text| access.name = text), one),
    of("fieldSelector", |_, args| narrow(args, |access, text| access.field_selector = Some(text)), prices::selector),
    of("labelSelector", |_, args| narrow(args, |access, text| access.label_selector = Some(text)), prices::selector),
    of("check", check, prices::check),
    of("allowed", |_, args| verdict(args).map(|verdict| Value::Bool(verdict.allowed)), one),
    of("reason", |_, args| verdict(args).map(|verdict| Value::text(verdict.reason.as_str())), one),
    of("errored", |_, args| verdict(args).map(|verdict| Value::Bool(verdict.error.is_some())), one),
    of("error", |_, args| verdict(args).map(|verdict| Value::text(verdict.error.as_deref().unwrap_or_default())), one),
];

/// The action to check.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AccessRequest {
    /// Namespace and name of the service account; none for the user of the request.
    pub service_account: Option<(String, String)>,
    pub verb: String,
    /// A path that is not a resource; then all following fields are empty.
    pub path: String,
    pub group: String,
    pub resource: String,
    pub subresource: String,
    pub namespace: String,
    pub name: String,
    /// Selectors as written, which may be invalid.
    pub field_selector: Option<String>,
    pub label_selector: Option<String>,
}

/// The authorizer's decision.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AccessDecision {
    pub allowed: bool,
    pub reason: String,
    pub error: Option<String>,
}

/// Decides whether something is allowed.
pub trait Authorizer: Sync {
    fn authorize(&self, access: &AccessRequest) -> AccessDecision;
}

/// A check that is still being built.
#[derive(Clone)]
pub struct AccessCheck<'a> {
    pub stage: AccessCheckStage,
    pub access: AccessRequest,
    pub authorizer: &'a dyn Authorizer,
}

/// How complete a check is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AccessCheckStage {
    Authorizer,
    Path,
    Group,
    Resource,
}

impl fmt::Debug for AccessCheck<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Check").field("stage", &self.stage).field("access", &self.access).finish_non_exhaustive()
    }
}

impl fmt::Debug for dyn Authorizer + '_ {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Authorizer")
    }
}

impl AccessCheck<'_> {
    pub fn type_name(&self) -> &'static str {
        match self.stage {
            AccessCheckStage::Authorizer => "kubernetes.authorization.Authorizer",
            AccessCheckStage::Path => "kubernetes.authorization.PathCheck",
            AccessCheckStage::Group => "kubernetes.authorization.GroupCheck",
            AccessCheckStage::Resource => "kubernetes.authorization.ResourceCheck",
        }
    }
}

/// Moves a check to its next stage.
fn go_on<'a>(check: &AccessCheck<'a>, stage: AccessCheckStage, change: impl FnOnce(&mut AccessRequest)) -> Outcome<'a> {
    let mut next = AccessCheck { stage, ..check.clone() };
    change(&mut next.access);
    Ok(Value::Check(Arc::new(next)))
}

/// Returns the check that a function continues, and its text argument.
fn at<'v, 'a>(args: &'v [Value<'a>], stage: AccessCheckStage) -> Result<(&'v AccessCheck<'a>, &'v str), EvalError> {
    match args {
        [Value::Check(check), Value::String(text)] if check.stage == stage => Ok((check, text)),
        _ => Err(EvalError::Misfit),
    }
}

fn path<'a>(_: &mut CostMeter, args: &[Value<'a>]) -> Outcome<'a> {
    let (check, path) = at(args, AccessCheckStage::Authorizer)?;
    if path.is_empty() {
        return Err(EvalError::error("path must not be empty"));
    }
    go_on(check, AccessCheckStage::Path, |access| access.path = path.to_owned())
}

fn group<'a>(_: &mut CostMeter, args: &[Value<'a>]) -> Outcome<'a> {
    let (check, group) = at(args, AccessCheckStage::Authorizer)?;
    go_on(check, AccessCheckStage::Group, |access| access.group = group.to_owned())
}

fn resource<'a>(_: &mut CostMeter, args: &[Value<'a>]) -> Outcome<'a> {
    let (check, resource) = at(args, AccessCheckStage::Group)?;
    if resource.is_empty() {
        return Err(EvalError::error("resource must not be empty"));
    }
    go_on(check, AccessCheckStage::Resource, |access| access.resource = resource.to_owned())
}

fn service_account<'a>(_: &mut CostMeter, args: &[Value<'a>]) -> Outcome<'a> {
    let [Value::Check(check), Value::String(namespace), Value::String(name)] = args else {
        return Err(EvalError::Misfit);
    };
    if check.stage != AccessCheckStage::Authorizer {
        return Err(EvalError::Misfit);
    }
    if !is_dns1123_subdomain(name).is_empty() {
        return Err(EvalError::error("Invalid service account name"));
    }
    if !is_dns1123_label(namespace).is_empty() {
        return Err(EvalError::error("Invalid service account namespace"));
    }
    let account = Some((namespace.to_string(), name.to_string()));
    go_on(check, AccessCheckStage::Authorizer, |access| access.service_account = account)
}

fn narrow<'a>(args: &[Value<'a>], change: fn(&mut AccessRequest, String)) -> Outcome<'a> {
    let (check, text) = at(args, AccessCheckStage::Resource)?;
    go_on(check, AccessCheckStage::Resource, |access| change(access, text.to_owned()))
}

fn check<'a>(_: &mut CostMeter, args: &[Value<'a>]) -> Outcome<'a> {
    let (check, verb) = at(args, AccessCheckStage::Resource).or_else(|_| at(args, AccessCheckStage::Path))?;
    let access = AccessRequest { verb: verb.to_owned(), ..check.access.clone() };
    Ok(Value::Verdict(Arc::new(check.authorizer.authorize(&access))))
}

fn verdict<'v>(args: &'v [Value<'_>]) -> Result<&'v AccessDecision, EvalError> {
    match args {
        [Value::Verdict(verdict)] => Ok(verdict),
        _ => Err(EvalError::Misfit),
    }
}
