//! Calls the webhooks that match a request: mutating ones in sequence, validating ones concurrently.

use std::sync::Arc;

use apimachinery::{ApiError, ApiResult, GroupResource, GroupVersionKind};
use async_trait::async_trait;
use component_base::lasting::ProblemKind;
use futures::future::join_all;
use serde_json::{Value, json};

use super::WebhookCaller;
use super::answer::{self, SentReview, WebhookResponse};
use super::hook::CompiledWebhook;
use super::refusal::{WebhookFailure, denied};
use super::review;
use crate::compiled::CompiledCache;
use crate::conditions::ConditionInput;
use crate::exempt;
use crate::reinvocation::ReinvocationState;
use crate::request::describe;
use crate::settings::{MUTATING_WEBHOOKS, VALIDATING_WEBHOOKS};
use crate::versions::RequestObjects;
use crate::versions::VersionedObjects;
use crate::{Attributes, Authorizer, DynamicPlugin, ObjectReader};

const REFUSES_ALL: ProblemKind = ProblemKind::recent(
    "WebhookFailing",
    "Repair the program behind that webhook. If it is gone for good, delete its configuration, which \
     `coracle kubectl get validatingwebhookconfigurations,mutatingwebhookconfigurations` lists; nothing then checks \
     those requests. This entry ends a minute after the last failure.",
)
.of_cluster();

/// All webhooks of the cluster.
pub struct WebhookDispatcher {
    reader: Arc<dyn ObjectReader>,
    authorizer: Arc<dyn Authorizer>,
    caller: Arc<dyn WebhookCaller>,
    mutating: WebhookConfigurations,
    validating: WebhookConfigurations,
}

/// The configurations of one kind.
struct WebhookConfigurations {
    resource: GroupResource,
    /// Of each configuration, sorted by name.
    hooks: CompiledCache<Vec<CompiledWebhook>>,
    is_disabled: bool,
}

impl WebhookConfigurations {
    fn new(plural: &str) -> Self {
        Self {
            resource: GroupResource::new("admissionregistration.k8s.io", plural),
            hooks: CompiledCache::new(CompiledWebhook::all),
            is_disabled: false,
        }
    }

    /// Webhooks that may match a request. `None` without any, which is the usual case and costs nothing.
    fn hooks(&self, a: &Attributes<'_>, reader: &dyn ObjectReader) -> Option<Arc<Vec<Arc<Vec<CompiledWebhook>>>>> {
        let configurations = reader.list(&self.resource, "");
        let has_any = !self.is_disabled && !configurations.is_empty() && !exempt::from_webhooks(a.group, a.resource);
        has_any.then(|| self.hooks.of(configurations))
    }
}

impl WebhookDispatcher {
    pub fn new(reader: Arc<dyn ObjectReader>, authorizer: Arc<dyn Authorizer>, caller: Arc<dyn WebhookCaller>) -> Self {
        let mutating = "mutatingwebhookconfigurations";
        let validating = "validatingwebhookconfigurations";
        Self {
            reader,
            authorizer,
            caller,
            mutating: WebhookConfigurations::new(mutating),
            validating: WebhookConfigurations::new(validating),
        }
    }

    /// Leaves out the kinds of webhooks whose plugins are in `disabled`.
    #[must_use]
    pub fn without(mut self, disabled: &[String]) -> Self {
        for (kind, plugin) in [(&mut self.mutating, MUTATING_WEBHOOKS), (&mut self.validating, VALIDATING_WEBHOOKS)] {
            kind.is_disabled = disabled.iter().any(|name| name == plugin);
        }
        self
    }

    /// The request as the webhook sees it; `None` if it does not match.
    async fn view<'o>(
        &self,
        hook: &CompiledWebhook,
        a: &Attributes<'_>,
        objects: RequestObjects<'o>,
    ) -> ApiResult<Option<VersionedRequest<'o>>> {
        let Some(served) = hook.matcher.find(a, objects, &*self.reader)? else { return Ok(None) };
        let shown = VersionedObjects::of(a.versions, objects, &served.kind).await?;
        let mut view = VersionedRequest { about: Value::Object(describe(a, &served)), kind: served.kind, shown };
        let objects = view.shown.objects();
        let request = &view.about;
        let subject = ConditionInput { a, objects, request, params: None, authorizer: &*self.authorizer };
        match hook.conditions.hold(subject) {
            Ok(true) => {
                // Webhooks recognise the deletion of a collection by the missing name.
                if a.is_of_collection {
                    apimachinery::meta::object_mut(&mut view.about).remove("name");
                }
                Ok(Some(view))
            }
            Err(why) if !hook.fails_open => Err(a.forbidden(objects.new, why)),
            _ => Ok(None),
        }
    }

    /// Calls one webhook.
    #[tracing::instrument(name = "webhook", level = "debug", skip_all, fields(name = %hook.name))]
    async fn ask(
        &self,
        hook: &CompiledWebhook,
        a: &Attributes<'_>,
        view: &VersionedRequest<'_>,
        mutating: bool,
    ) -> Result<WebhookResponse, WebhookFailure> {
        if a.dry_run && !hook.may_run_dry {
            let why = format!("admission webhook {:?} does not support dry run", hook.name);
            return Err(WebhookFailure::Refused(ApiError::bad_request(why)));
        }
        let uid = uuid::Uuid::new_v4().to_string();
        let body = review::write(hook.version, &uid, &view.about, view.shown.objects());
        let bytes = self.caller.post(&hook.client_config, body, hook.seconds).await;
        let bytes = bytes.map_err(|why| WebhookFailure::NoAnswer(format!("failed to call webhook: {why}")))?;
        let question = SentReview { version: hook.version, uid: &uid, mutating };
        let answer = answer::read(&bytes, question).map_err(|why| WebhookFailure::NoAnswer(why.to_string()))?;
        REFUSES_ALL.end(&hook.name);
        warn(a, &answer.warnings);
        for (key, value) in answer.annotations.as_object().into_iter().flatten() {
            a.annotate(format_args!("{}/{key}", hook.name), || value.as_str().unwrap_or_default().to_owned());
        }
        if answer.allowed { Ok(answer) } else { Err(WebhookFailure::Refused(denied(&hook.name, &answer.status))) }
    }

    /// Returns the changed object; `None` if the webhook changes nothing.
    async fn changed(
        &self,
        hook: &CompiledWebhook,
        a: &Attributes<'_>,
        view: VersionedRequest<'_>,
        turn: CallPosition,
    ) -> Result<Option<Value>, WebhookFailure> {
        let patch = self.ask(hook, a, &view, true).await?.patch;
        if patch.is_empty() {
            return Ok(None);
        }
        let refused = |why: String| WebhookFailure::Refused(ApiError::internal(why));
        let Some(object) = view.shown.new else {
            let name = &hook.name;
            return Err(refused(format!(
                "admission webhook {name:?} attempted to modify the object, which is not supported for this operation"
            )));
        };
        let mut object = object.into_owned();
        patch.apply(&mut object).map_err(|why| refused(why.to_string()))?;
        if a.annotations.is_some_and(|annotations| annotations.has_objects()) {
            let facts =
                || annotation(hook, format_args!(r#""patch":{},"patchType":"JSONPatch""#, json!(patch.operations())));
            a.annotate(format_args!("patch.{turn}"), facts);
        }
        a.versions.accept(object, &view.kind).await.map(Some).map_err(WebhookFailure::Refused)
    }
}

/// A request in the version of a webhook.
struct VersionedRequest<'o> {
    kind: GroupVersionKind,
    about: Value,
    shown: VersionedObjects<'o>,
}

/// The place of a call among those for a request. It is the end of the keys of audit annotations.
#[derive(Clone, Copy)]
struct CallPosition {
    round: usize,
    index: usize,
}

impl std::fmt::Display for CallPosition {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "webhook.admission.k8s.io/round_{}_index_{}", self.round, self.index)
    }
}

/// The JSON text of an audit annotation, with its fields in upstream's order.
fn annotation(hook: &CompiledWebhook, rest: std::fmt::Arguments<'_>) -> String {
    format!(r#"{{"configuration":{},"webhook":{},{rest}}}"#, json!(hook.configuration), json!(hook.name))
}

/// Ignores a missing response if the webhook allows that. `key` names the call in the audit event.
fn settle(
    a: &Attributes<'_>,
    hook: &CompiledWebhook,
    failure: WebhookFailure,
    key: impl std::fmt::Display,
) -> ApiResult<()> {
    match failure {
        WebhookFailure::NoAnswer(why) if hook.fails_open => {
            tracing::warn!(webhook = hook.name, why, "webhook did not respond; continuing without it");
            a.annotate(format_args!("failed-open.{key}"), || hook.name.clone());
            Ok(())
        }
        failure => {
            if let WebhookFailure::NoAnswer(why) = &failure {
                let CompiledWebhook { name, configuration, .. } = hook;
                let cause =
                    format_args!("requests fail, because the webhook {name} of {configuration} does not answer: {why}");
                REFUSES_ALL.note(name, cause);
            }
            Err(failure.into_error(&hook.name))
        }
    }
}

/// Passes warnings on, within upstream's limits. Both count characters: if all texts together exceed the first limit,
/// each is cut to the second, and the list ends with the text that reaches the first.
fn warn(a: &Attributes<'_>, warnings: &[String]) {
    const ALL_MAX: usize = 4096;
    const ONE_MAX: usize = 256;
    let length = |text: &String| text.chars().count();
    let is_long = warnings.iter().map(length).sum::<usize>() > ALL_MAX;
    let mut told = 0;
    for text in warnings {
        if told >= ALL_MAX {
            return;
        }
        let text = if is_long { text.chars().take(ONE_MAX).collect() } else { text.clone() };
        told += length(&text);
        (a.warn)(text);
    }
}

#[async_trait]
impl DynamicPlugin for WebhookDispatcher {
    async fn mutate(
        &self,
        a: &Attributes<'_>,
        mut object: Option<&mut Value>,
        old: Option<&Value>,
        pass: &mut ReinvocationState,
    ) -> ApiResult<bool> {
        let Some(hooks) = self.mutating.hooks(a, &*self.reader) else { return Ok(false) };
        let mut changed = false;
        for (index, hook) in hooks.iter().flat_map(|hooks| hooks.iter()).enumerate() {
            let turn = CallPosition { round: pass.round(), index };
            let objects = RequestObjects { new: object.as_deref(), old };
            let Some(view) = self.view(hook, a, objects).await?.filter(|_| pass.is_due(&hook.id)) else { continue };
            let wanted = self.changed(hook, a, view, turn).await;
            let mutated = wanted.as_ref().is_ok_and(|wanted| wanted.is_some() && wanted.as_ref() != object.as_deref());
            let facts = || annotation(hook, format_args!(r#""mutated":{mutated}"#));
            a.annotate(format_args!("mutation.{turn}"), facts);
            let wanted =
                wanted.or_else(|failure| settle(a, hook, failure, format_args!("mutation.{turn}")).map(|()| None))?;
            if let (Some(object), Some(wanted)) = (object.as_deref_mut(), wanted)
                && mutated
            {
                *object = wanted;
                changed = true;
                pass.changed();
            }
            if hook.wants_changes {
                pass.asked(&hook.id);
            }
        }
        Ok(changed)
    }

    async fn validate(&self, a: &Attributes<'_>, object: Option<&Value>, old: Option<&Value>) -> ApiResult<()> {
        let Some(hooks) = self.validating.hooks(a, &*self.reader) else { return Ok(()) };
        let objects = RequestObjects { new: object, old };
        let mut views = Vec::new();
        for hook in hooks.iter().flat_map(|hooks| hooks.iter()) {
            if let Some(view) = self.view(hook, a, objects).await? {
                views.push((hook, view));
            }
        }
        let verdicts = views.iter().enumerate().map(async |(index, (hook, view))| {
            let answer = self.ask(hook, a, view, false).await;
            answer.map(drop).or_else(|failure| {
                settle(a, hook, failure, format_args!("validating.{}", CallPosition { round: 0, index }))
            })
        });
        join_all(verdicts).await.into_iter().collect()
    }
}
