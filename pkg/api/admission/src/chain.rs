//! The order of plugins, which is upstream's, and the two passes over them.

use std::sync::Arc;

use apimachinery::ApiResult;
use serde_json::Value;

use crate::attributes::Attributes;
use crate::plugin::{DynamicPlugin, Plugin};
use crate::plugins;
use crate::quota::{QuotaCharge, ResourceQuota};
use crate::reader::{Authorizer, ObjectReader};
use crate::reinvocation::ReinvocationState;
use crate::settings::{AdmissionSettings, OPTIONAL, SettingsError};

/// Dependencies and settings of the plugins.
#[derive(Clone)]
pub struct ChainConfig {
    pub reader: Arc<dyn ObjectReader>,
    pub authorizer: Arc<dyn Authorizer>,
    pub settings: AdmissionSettings,
}

/// The admission chain of a server. The first error ends the request.
pub struct Chain {
    reader: Arc<dyn ObjectReader>,
    plugins: Vec<Box<dyn Plugin>>,
    /// In order: mutating policies, mutating webhooks, validating policies, validating webhooks.
    extensions: Vec<Arc<dyn DynamicPlugin>>,
    quota: Option<ResourceQuota>,
}

impl Chain {
    pub fn new(config: ChainConfig) -> Self {
        let ChainConfig { reader, authorizer, settings } = config;
        let r = || reader.clone();
        let mut all: Vec<Box<dyn Plugin>> = vec![
            Box::new(plugins::NamespaceLifecycle::new(r())),
            Box::new(plugins::LimitRanger::new(r())),
            Box::new(plugins::ServiceAccount::new(r())),
            Box::new(plugins::NodeRestriction::new(r(), authorizer.clone())),
            Box::new(plugins::TaintNodesByCondition),
            Box::new(plugins::AlwaysPullImages),
            Box::new(plugins::PodSecurity::new(r()).with(settings.pod_security.clone())),
            Box::new(plugins::PriorityPlugin::new(r())),
            Box::new(settings.tolerations),
            Box::new(plugins::DefaultStorageClass::new(r())),
            Box::new(plugins::StorageObjectInUseProtection(r())),
            Box::new(plugins::OwnerReferencesPermissionEnforcement { reader: r(), authorizer: authorizer.clone() }),
            Box::new(plugins::PersistentVolumeClaimResize::new(r())),
            Box::new(plugins::RuntimeClass::new(r())),
            Box::new(plugins::CertificateApproval::new(authorizer.clone())),
            Box::new(plugins::CertificateSigning::new(authorizer.clone())),
            Box::new(plugins::ClusterTrustBundleAttest::new(authorizer.clone())),
            Box::new(plugins::CertificateSubjectRestriction),
            Box::new(plugins::DefaultIngressClass::new(r())),
            Box::new(plugins::DenyServiceExternalIps),
            Box::new(plugins::PodTopologyLabels::new(r())),
            Box::new(plugins::NodeDeclaredFeatureValidator(r())),
            Box::new(plugins::PodResizeValidator(r())),
            Box::new(plugins::ResourceClaimStatus(authorizer)),
        ];
        all.extend(settings.event_limits.clone().map(|limits| Box::new(plugins::EventRateLimit::new(limits)) as _));
        all.extend(settings.component_plugins.iter().map(|create| create(r())));
        let enabled = |name: &str| settings.runs(name);
        let quota =
            enabled(ResourceQuota::NAME).then(|| ResourceQuota::new(r()).trusting_status(settings.trusts_quota_status));
        let plugins = all.into_iter().filter(|p| enabled(p.name())).collect();
        Self { reader, plugins, extensions: Vec::new(), quota }
    }

    /// Like [`Self::new`], but refuses settings that name unknown plugins or contradict each other.
    pub fn checked(config: ChainConfig) -> Result<Self, SettingsError> {
        let mut known = Self::new(ChainConfig { settings: AdmissionSettings::default(), ..config.clone() }).names();
        known.extend(OPTIONAL);
        config.settings.check(known)?;
        Ok(Self::new(config))
    }

    /// Appends a webhook or policy engine.
    #[must_use]
    pub fn with_extension(mut self, extension: Arc<dyn DynamicPlugin>) -> Self {
        self.extensions.push(extension);
        self
    }

    /// Names of the built-in plugins, in order.
    pub fn names(&self) -> Vec<&'static str> {
        let quota = self.quota.iter().map(|_| ResourceQuota::NAME);
        self.plugins.iter().map(|p| p.name()).chain(quota).collect()
    }

    /// Whether the cluster has any webhook or bound policy. Unlike plugins, they may read every field of an object.
    pub fn has_users_rules(&self) -> bool {
        static RESOURCES: std::sync::LazyLock<[apimachinery::GroupResource; 4]> = std::sync::LazyLock::new(|| {
            [
                "mutatingwebhookconfigurations",
                "validatingwebhookconfigurations",
                "mutatingadmissionpolicybindings",
                "validatingadmissionpolicybindings",
            ]
            .map(|plural| apimachinery::GroupResource::new("admissionregistration.k8s.io", plural))
        });
        RESOURCES.iter().any(|resource| !self.reader.list(resource, "").is_empty())
    }

    /// The first pass: plugins, policies and webhooks change the object.
    pub async fn mutate(
        &self,
        a: &Attributes<'_>,
        mut object: Option<&mut Value>,
        old: Option<&Value>,
    ) -> ApiResult<()> {
        if let Some(object) = object.as_deref_mut() {
            self.sure(|| self.mutate_built_in(a, object, old)).await?;
        }
        let mut passes: Vec<ReinvocationState> = self.extensions.iter().map(|_| ReinvocationState::default()).collect();
        let mut changed = false;
        for (extension, pass) in self.extensions.iter().zip(&mut passes) {
            changed |= extension.mutate(a, object.as_deref_mut(), old, pass).await?;
            if let Some(object) = object.as_deref() {
                pass.end(object);
            }
        }
        let Some(object) = object.filter(|_| changed) else { return Ok(()) };
        // Completes what webhooks added, for example a container without default limits.
        self.sure(|| self.mutate_built_in(a, object, old)).await?;
        for (extension, pass) in self.extensions.iter().zip(&mut passes) {
            pass.begin_again(object);
            extension.mutate(a, Some(&mut *object), old, pass).await?;
        }
        Ok(())
    }

    fn mutate_built_in(&self, a: &Attributes<'_>, object: &mut Value, old: Option<&Value>) -> ApiResult<()> {
        self.plugins.iter().try_for_each(|plugin| plugin.mutate(a, object, old))
    }

    /// Runs `judge`, which reads this server's state. If it refuses, the state may lack a recent write of another
    /// server: waits until this server has caught up, then runs `judge` again. Without a quorum the client gets the
    /// 503 of the wait, not a refusal that may be wrong.
    async fn sure(&self, mut judge: impl FnMut() -> ApiResult<()> + Send) -> ApiResult<()> {
        match judge() {
            Err(_) if self.reader.catch_up().await? => judge(),
            outcome => outcome,
        }
    }

    /// The second pass: plugins, policies and webhooks check the object as it will be stored.
    pub async fn validate(&self, a: &Attributes<'_>, object: Option<&Value>, old: Option<&Value>) -> ApiResult<()> {
        self.sure(|| self.plugins.iter().try_for_each(|plugin| plugin.validate(a, object, old))).await?;
        for extension in &self.extensions {
            extension.validate(a, object, old).await?;
        }
        Ok(())
    }

    /// Returns the quota changes for an object that passed. The caller must write them together with the object, in one
    /// step, and call this again if a quota has changed by then.
    pub async fn charge(&self, a: &Attributes<'_>, object: &Value, old: Option<&Value>) -> ApiResult<QuotaCharge> {
        match &self.quota {
            Some(quota) => quota.charge(a, object, old).await,
            None => Ok(QuotaCharge::default()),
        }
    }
}

#[cfg(test)]
#[path = "chain_tests.rs"]
mod tests;
