//! The requests of a pod's claims, prepared once for all nodes.

use std::fmt;
use std::sync::Arc;

use apimachinery::quantity::Quantity;
use cel::Program;
use k8s_openapi::api::resource::v1 as api;
use k8s_openapi::api::resource::v1::{DeviceClass, DeviceToleration, ResourceClaim};

use crate::capacity::read;
use crate::expressions::SelectorCache;

/// Why claims cannot be allocated on any node, in upstream's words.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PlanError {
    #[error("request {request}: device class {class} does not exist")]
    UnknownClass { request: String, class: String },
    #[error("resource claim {claim}, request {request}: unknown request type")]
    UnknownRequestType { claim: String, request: String },
    #[error("claim {claim}: number of requested devices {count} exceeds the claim limit of {RESULTS_MAX}")]
    TooManyDevices { claim: String, count: usize },
    /// A selector does not compile.
    #[error("{0}")]
    Selector(String),
}

/// The number of devices that a claim can have.
pub const RESULTS_MAX: usize = 32;

/// The number of devices that a search may still look at. It grows exponentially in bad cases.
#[derive(Clone, Copy, Debug)]
pub struct SearchBudget(pub u32);

/// Why a node cannot provide the devices.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AllocationFailure {
    /// No choice of devices satisfies all claims.
    NoDevices,
    /// The search took too long.
    TooComplex,
    /// A claim, a class or a pool is at fault.
    Fault(String),
    /// A selector failed on a device. Its author must learn that, even if another node would do.
    Selector(String),
}

/// In upstream's words.
impl fmt::Display for AllocationFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoDevices => f.write_str("cannot allocate all claims"),
            Self::TooComplex => f.write_str("timed out trying to allocate devices"),
            Self::Fault(why) | Self::Selector(why) => f.write_str(why),
        }
    }
}

/// Claims that need devices.
#[derive(Debug)]
pub struct AllocationPlan {
    pub(crate) claims: Vec<Arc<ResourceClaim>>,
    /// Of all claims.
    pub(crate) requests: Vec<PlannedRequest>,
}

#[derive(Debug)]
pub struct PlannedRequest {
    /// The claim's index.
    pub claim: usize,
    /// In order of preference; only one if the request has no alternatives.
    pub alternatives: Vec<DeviceRequestOption>,
}

/// A request, or one alternative of it.
#[derive(Debug)]
pub struct DeviceRequestOption {
    /// Its index among those of all claims.
    pub number: usize,
    /// `request` or `request/alternative`.
    pub name: String,
    pub class: Arc<DeviceClass>,
    pub selectors: Vec<CompiledSelector>,
    /// `None` for all devices.
    pub count: Option<usize>,
    pub is_admin: bool,
    pub tolerations: Option<Vec<DeviceToleration>>,
    pub capacity: Vec<(String, Quantity)>,
    /// The claim's constraints that apply to it.
    pub constraints: Vec<AttributeConstraint>,
}

#[derive(Debug)]
pub struct CompiledSelector {
    /// `claim default/gpu: selector #0`, for errors.
    pub place: String,
    pub program: Program,
}

/// A rule about the values of an attribute.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AttributeConstraint {
    /// The constraint's index in the claim.
    pub index: usize,
    pub domain: String,
    pub id: String,
    /// Whether values must be equal instead of different.
    pub is_match: bool,
}

/// `namespace/name`.
fn key(claim: &ResourceClaim) -> String {
    client::ObjectKey::of(claim).to_string()
}

fn devices(claim: &ResourceClaim) -> Option<&api::DeviceClaim> {
    claim.spec.as_ref()?.devices.as_ref()
}

/// The fields that requests and alternatives have in common.
struct RequestFields<'a> {
    name: String,
    class: &'a str,
    selectors: &'a Option<Vec<api::DeviceSelector>>,
    mode: &'a Option<String>,
    count: Option<i64>,
    is_admin: bool,
    tolerations: &'a Option<Vec<DeviceToleration>>,
    capacity: &'a Option<api::CapacityRequirements>,
}

fn fields(request: &api::DeviceRequest) -> Vec<RequestFields<'_>> {
    if let Some(exact) = &request.exactly {
        return vec![RequestFields {
            name: request.name.clone(),
            class: &exact.device_class_name,
            selectors: &exact.selectors,
            mode: &exact.allocation_mode,
            count: exact.count,
            is_admin: exact.admin_access == Some(true),
            tolerations: &exact.tolerations,
            capacity: &exact.capacity,
        }];
    }
    let alternatives = request.first_available.iter().flatten();
    let fields = alternatives.map(|alternative| RequestFields {
        name: format!("{}/{}", request.name, alternative.name),
        class: &alternative.device_class_name,
        selectors: &alternative.selectors,
        mode: &alternative.allocation_mode,
        count: alternative.count,
        is_admin: false,
        tolerations: &alternative.tolerations,
        capacity: &alternative.capacity,
    });
    fields.collect()
}

/// The constraints that apply to a request (`a`) or alternative (`a/b`).
fn constraints(claim: &api::DeviceClaim, name: &str) -> Vec<AttributeConstraint> {
    let parent = name.split_once('/').map_or(name, |(parent, _)| parent);
    let all = claim.constraints.iter().flatten().enumerate();
    let own = all.filter(|(_, constraint)| {
        let names = constraint.requests.as_deref().unwrap_or_default();
        names.is_empty() || names.iter().any(|known| known == name || known == parent)
    });
    let constraint = |(index, constraint): (usize, &api::DeviceConstraint)| {
        let is_match = constraint.match_attribute.is_some();
        let attribute = constraint.match_attribute.as_ref().or(constraint.distinct_attribute.as_ref());
        let (domain, id) = attribute.and_then(|name| name.split_once('/')).unwrap_or_default();
        AttributeConstraint { index, domain: domain.to_owned(), id: id.to_owned(), is_match }
    };
    own.map(constraint).collect()
}

/// Compiles the selectors of a claim or class, which `owner` names.
fn compile(
    selectors: Option<&Vec<api::DeviceSelector>>,
    owner: &str,
    expressions: &SelectorCache,
) -> Result<Vec<CompiledSelector>, String> {
    let compile = |(i, selector): (usize, &api::DeviceSelector)| {
        let place = format!("{owner}: selector #{i}");
        let text = selector.cel.as_ref().map(|cel| cel.expression.as_str()).unwrap_or_default();
        let program = expressions.get(text).map_err(|why| format!("{place}: CEL compile error: {why}"))?;
        Ok(CompiledSelector { place, program })
    };
    selectors.into_iter().flatten().enumerate().map(compile).collect()
}

impl AllocationPlan {
    /// Prepares the allocation of claims, or returns the reason why it is impossible.
    pub fn new(
        claims: Vec<Arc<ResourceClaim>>,
        class: impl Fn(&str) -> Option<Arc<DeviceClass>>,
        expressions: &SelectorCache,
    ) -> Result<Self, PlanError> {
        let mut requests = Vec::new();
        let mut number = 0;
        for (index, claim) in claims.iter().enumerate() {
            let Some(devices) = devices(claim) else { continue };
            for request in devices.requests.iter().flatten() {
                let mut alternatives = Vec::new();
                for fields in fields(request) {
                    let class = class(fields.class).ok_or_else(|| PlanError::UnknownClass {
                        request: fields.name.to_string(),
                        class: fields.class.to_owned(),
                    })?;
                    alternatives.push(
                        DeviceRequestOption::new(number, claim, fields, class, expressions)
                            .map_err(PlanError::Selector)?,
                    );
                    number += 1;
                }
                if alternatives.is_empty() {
                    return Err(PlanError::UnknownRequestType { claim: key(claim), request: request.name.clone() });
                }
                requests.push(PlannedRequest { claim: index, alternatives });
            }
        }
        let plan = Self { claims, requests };
        plan.check_size()?;
        Ok(plan)
    }

    /// Returns an error if a claim needs more devices than it can have.
    fn check_size(&self) -> Result<(), PlanError> {
        for (index, claim) in self.claims.iter().enumerate() {
            let least = |request: &PlannedRequest| request.alternatives.iter().map(|ask| ask.count.unwrap_or(1)).min();
            let own = self.requests.iter().filter(|request| request.claim == index);
            let count = own.filter_map(least).fold(0, usize::saturating_add);
            if count > RESULTS_MAX {
                return Err(PlanError::TooManyDevices { claim: key(claim), count });
            }
        }
        Ok(())
    }

    pub fn claims(&self) -> &[Arc<ResourceClaim>] {
        &self.claims
    }
}

impl DeviceRequestOption {
    fn new(
        number: usize,
        claim: &ResourceClaim,
        fields: RequestFields<'_>,
        class: Arc<DeviceClass>,
        expressions: &SelectorCache,
    ) -> Result<Self, String> {
        let owner = format!("class {}", class.metadata.name.as_deref().unwrap_or_default());
        let mut selectors = compile(class.spec.as_ref().and_then(|spec| spec.selectors.as_ref()), &owner, expressions)?;
        selectors.extend(compile(fields.selectors.as_ref(), &format!("claim {}", key(claim)), expressions)?);
        let requests = fields.capacity.iter().flat_map(|capacity| capacity.requests.iter().flatten());
        let is_for_all = fields.mode.as_deref() == Some("All");
        Ok(Self {
            number,
            constraints: devices(claim).map(|devices| constraints(devices, &fields.name)).unwrap_or_default(),
            name: fields.name,
            class,
            selectors,
            count: (!is_for_all).then(|| usize::try_from(fields.count.unwrap_or(1)).unwrap_or(usize::MAX).max(1)),
            is_admin: fields.is_admin,
            tolerations: fields.tolerations.clone(),
            capacity: requests.map(|(name, amount)| (name.clone(), read(amount))).collect(),
        })
    }
}
