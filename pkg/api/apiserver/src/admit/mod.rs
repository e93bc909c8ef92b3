//! Connects the registry to the admission chain.

mod kinds;
mod versions;

use std::sync::Arc;

use admission::policy::{MutatingPolicies, ValidatingPolicies};
use admission::settings::{AdmissionSettings, MUTATING_POLICIES, SettingsError, VALIDATING_POLICIES};
use admission::webhook::WebhookDispatcher;
use admission::{Attributes, Chain, RequestKind};
use apimachinery::ApiResult;
use async_trait::async_trait;
use registry::{AdmissionHook, AdmissionRequest, Operation, QuotaCharge, Registry};
use serde_json::Value;

use crate::outbound::OutboundClient;
use crate::reader::{AdmissionAuthorizer, AdmissionReader};
use versions::{RequestConverter, options};

/// Passes every write to the admission chain.
pub struct ChainHook(Arc<admission::Chain>);

impl ChainHook {
    pub fn new(chain: Arc<admission::Chain>) -> Self {
        Self(chain)
    }

    /// The complete chain: built-in plugins, policies, and webhooks, which are called through `outbound`.
    pub fn whole(
        registry: &Arc<Registry>,
        authorizer: Arc<dyn auth::authz::Authorizer>,
        outbound: Arc<OutboundClient>,
        settings: AdmissionSettings,
    ) -> Result<Self, SettingsError> {
        let reader = Arc::new(AdmissionReader::new(registry.clone()));
        let authorizer = Arc::new(AdmissionAuthorizer(authorizer));
        let kinds = Arc::new(kinds::ServedKinds(registry.clone()));
        let mutating = MutatingPolicies::new(reader.clone(), authorizer.clone(), kinds.clone());
        let validating = ValidatingPolicies::new(reader.clone(), authorizer.clone(), kinds);
        let webhooks = WebhookDispatcher::new(reader.clone(), authorizer.clone(), outbound).without(&settings.disabled);
        let mut chain = Chain::checked(admission::ChainConfig { reader, authorizer, settings: settings.clone() })?;
        if settings.runs(MUTATING_POLICIES) {
            chain = chain.with_extension(Arc::new(mutating));
        }
        if settings.runs(VALIDATING_POLICIES) {
            chain = chain.with_extension(Arc::new(validating));
        }
        Ok(Self::new(Arc::new(chain.with_extension(Arc::new(webhooks)))))
    }
}

#[async_trait]
impl AdmissionHook for ChainHook {
    fn reads_managed_fields(&self) -> bool {
        self.0.has_users_rules()
    }

    async fn mutate(
        &self,
        review: &AdmissionRequest<'_>,
        object: Option<&mut Value>,
        old: Option<&Value>,
    ) -> ApiResult<()> {
        self.0.mutate(&asked(review).attributes(), object, old).await
    }

    async fn validate(
        &self,
        review: &AdmissionRequest<'_>,
        object: Option<&Value>,
        old: Option<&Value>,
    ) -> ApiResult<()> {
        self.0.validate(&asked(review).attributes(), object, old).await
    }

    async fn charge(
        &self,
        review: &AdmissionRequest<'_>,
        object: &Value,
        old: Option<&Value>,
    ) -> ApiResult<QuotaCharge> {
        let charge = self.0.charge(&asked(review).attributes(), object, old).await?;
        let admission::quota::QuotaCharge { quotas, turn } = charge;
        Ok(QuotaCharge { quotas, turn: turn.map(|turn| Box::new(turn) as Box<dyn Send + Sync>) })
    }
}

/// A request of the registry, with the values that the chain borrows.
struct AdmissionInput<'a, W, O> {
    review: &'a AdmissionRequest<'a>,
    warn: W,
    options: O,
    versions: RequestConverter<'a>,
}

fn asked<'a>(
    review: &'a AdmissionRequest<'a>,
) -> AdmissionInput<'a, impl Fn(String) + Send + Sync + 'a, impl Fn() -> Value + Send + Sync + 'a> {
    let warn = |text: String| review.call.warn(text);
    AdmissionInput { review, warn, options: || options(review), versions: RequestConverter::of(review) }
}

impl<W: Fn(String) + Send + Sync, O: Fn() -> Value + Send + Sync> AdmissionInput<'_, W, O> {
    fn attributes(&self) -> Attributes<'_> {
        let Self { review, warn, options, versions } = self;
        let call = review.call;
        let kind = match &review.kind {
            Some(kind) => RequestKind { group: &kind.group, version: &kind.version, kind: &kind.kind },
            None => RequestKind { group: call.resource.group, version: call.version.name, kind: call.resource.kind },
        };
        let is_namespace = call.resource.plural == "namespaces" && call.resource.group.is_empty();
        Attributes {
            operation: match review.operation {
                Operation::Create => admission::Operation::Create,
                Operation::Update => admission::Operation::Update,
                Operation::Delete => admission::Operation::Delete,
                Operation::Connect => admission::Operation::Connect,
            },
            kind,
            group: call.resource.group,
            version: call.version.name,
            resource: call.resource.plural,
            subresource: call.subresource,
            // For admission, a Namespace is in the namespace that it defines.
            namespace: if is_namespace { review.name } else { call.namespace },
            name: review.name,
            is_of_collection: review.deletion.is_some_and(|options| options.is_of_collection),
            user: call.user,
            dry_run: call.dry_run,
            options,
            versions,
            warn,
            annotations: call.stated.annotations,
        }
    }
}
