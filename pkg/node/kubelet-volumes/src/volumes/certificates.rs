//! Certificates that pods get as files. The node generates the key, requests the certificate, and renews it before it
//! expires.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use client::Api;
use client::EventType::Warning;
use jiff::Timestamp;
use k8s_openapi::ByteString;
use k8s_openapi::api::certificates::v1::{
    PodCertificateRequest, PodCertificateRequestSpec, PodCertificateRequestStatus,
};
use k8s_openapi::api::core::v1::{Node, Pod, PodCertificateProjection, ServiceAccount};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use kube::api::PostParams;
use kubelet_base::pod::PodExt as _;
use parking_lot::Mutex;
use pki::pod::{PodKey, clean_chain};

use super::tools::HostTools;
use super::{SetUpContext, VolumeError};

/// A request that has been missing for this long was deleted. Upstream's value.
const LOST: Duration = Duration::from_secs(600);
/// The pod is warned this long after a renewal was due. Upstream's value.
const OVERDUE: Duration = Duration::from_secs(600);
/// Renewals of many pods are spread over this time.
const SPREAD: Duration = Duration::from_secs(300);
/// How often to check a pending renewal.
const LOOK_AGAIN: Duration = Duration::from_secs(60);

/// A key with its certificates, as PEM.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct CertificateBundle {
    pub key: String,
    pub chain: String,
    /// By this node's clock.
    pub received_at: Timestamp,
    pub renew_at: Timestamp,
    pub ends_at: Timestamp,
}

/// A pending request.
#[derive(Clone, Default, PartialEq, Eq)]
struct PendingCertificate {
    key: String,
    name: String,
    at: Timestamp,
}

/// The state of one source in one volume.
#[derive(Clone, Default)]
struct CertificateState {
    current: Option<CertificateBundle>,
    asked: Option<PendingCertificate>,
    /// The reason of a final refusal.
    refused: Option<String>,
    told_overdue: bool,
    told_expired: bool,
}

/// An Event's reason and message.
type Told = (&'static str, String);

impl CertificateState {
    /// Updates the state from the request; `found` is `None` if it does not exist (yet).
    fn follow(
        &mut self,
        namespace: &str,
        found: Option<&PodCertificateRequest>,
        now: Timestamp,
        spread: Duration,
    ) -> Option<Told> {
        let asked = self.asked.as_ref()?;
        let Some(request) = found else {
            if asked.at + LOST < now || now + LOST < asked.at {
                self.asked = None;
            }
            return None;
        };
        let status = request.status.clone().unwrap_or_default();
        let end =
            status.conditions.iter().flatten().find(|c| ["Issued", "Denied", "Failed"].contains(&c.type_.as_str()))?;
        let asked = self.asked.take()?;
        let (reason, what, how) = match end.type_.as_str() {
            "Issued" => {
                self.current = Some(bundle(asked, status, now, spread));
                (self.told_overdue, self.told_expired) = (false, false);
                return None;
            }
            "Denied" => ("Denied", "denied", "was denied"),
            _ => ("Failed", "failed", "failed"),
        };
        let why = &end.reason;
        let message = &end.message;
        self.refused =
            Some(format!("PodCertificateRequest was permanently {what}: reason={why:?} message={message:?}"));
        let name = asked.name;
        Some((reason, format!("PodCertificateRequest {namespace}/{name} {how}, reason={why:?}, message={message:?}")))
    }

    fn must_ask(&self, now: Timestamp) -> bool {
        // After the clock was set back, the certificate is not valid yet.
        let is_due = |current: &CertificateBundle| current.renew_at <= now || now < current.received_at;
        self.asked.is_none() && self.refused.is_none() && self.current.as_ref().is_none_or(is_due)
    }

    /// Warnings about a certificate that was not renewed, each returned only once.
    fn complaints(&mut self, now: Timestamp) -> Vec<Told> {
        let Some(current) = &self.current else { return Vec::new() };
        let mut told = Vec::new();
        if current.renew_at + OVERDUE < now && !std::mem::replace(&mut self.told_overdue, true) {
            told.push(("CertificateOverdueForRefresh", "PodCertificate refresh overdue".to_owned()));
        }
        if current.ends_at < now && !std::mem::replace(&mut self.told_expired, true) {
            told.push(("CertificateExpired", "PodCertificate expired".to_owned()));
        }
        told
    }

    /// Returns the current files, and when to check again.
    fn show(&self, now: Timestamp) -> Result<(CertificateBundle, Timestamp), VolumeError> {
        if let Some(why) = &self.refused {
            return Err(VolumeError::Refused(why.clone()));
        }
        let current = self.current.clone();
        let current = current.ok_or_else(|| VolumeError::Refused("credential bundle is not issued yet".to_owned()))?;
        let again = if self.asked.is_some() { now + LOOK_AGAIN } else { current.renew_at };
        Ok((current, again))
    }
}

fn bundle(
    asked: PendingCertificate,
    status: PodCertificateRequestStatus,
    now: Timestamp,
    spread: Duration,
) -> CertificateBundle {
    CertificateBundle {
        key: asked.key,
        chain: clean_chain(&status.certificate_chain.unwrap_or_default()),
        received_at: now,
        renew_at: status.begin_refresh_at.map_or(now, |at| at.0) + spread,
        ends_at: status.not_after.map_or(now, |at| at.0),
    }
}

/// The certificates of all pods on the node. They are not stored, so pods get new ones after a restart of the kubelet.
pub struct PodCertificates {
    tools: Arc<dyn HostTools>,
    held: Mutex<HashMap<String, CertificateState>>,
}

/// Identifies a source in a volume.
#[derive(Clone, Copy)]
pub struct ProjectedSource<'a> {
    pub volume: &'a str,
    pub source: usize,
}

impl PodCertificates {
    pub fn new(tools: Arc<dyn HostTools>) -> Self {
        Self { tools, held: Mutex::default() }
    }

    pub fn forget(&self, uid: &str) {
        let prefix = format!("{uid}/");
        self.held.lock().retain(|key, _| !key.starts_with(&prefix));
    }

    /// Returns the source's key and certificates, and when to check again.
    pub async fn get(
        &self,
        context: &SetUpContext<'_>,
        place: ProjectedSource<'_>,
        source: &PodCertificateProjection,
    ) -> Result<(CertificateBundle, Timestamp), VolumeError> {
        let pod = context.pod;
        let now = Timestamp::now();
        let key = format!("{}/{}/{}", pod.uid(), place.volume, place.source);
        let mut held = self.held.lock().get(&key).cloned().unwrap_or_default();
        let mut told = Vec::new();
        if let Some(asked) = &held.asked {
            let found = context.objects.certificate_request(&node_name(context), pod.namespace(), &asked.name).await?;
            let spread = SPREAD.mul_f64(rand::random::<f64>());
            told.extend(held.follow(pod.namespace(), found.as_deref(), now, spread));
        }
        told.extend(held.complaints(now));
        for (reason, message) in told {
            context.events.pod(pod, Warning, reason, &message);
        }
        let asked = if held.must_ask(now) { self.ask(context, source).await.map(Some) } else { Ok(None) };
        let failed = match asked {
            Ok(asked) => {
                held.asked = asked.or(held.asked);
                None
            }
            Err(error) => Some(error),
        };
        let shown = held.show(now);
        self.held.lock().insert(key, held);
        match (shown, failed) {
            // The old certificate is still valid for a while.
            (Ok((bundle, _)), Some(error)) => {
                tracing::warn!(pod = pod.describe(), %error, "cannot renew certificate");
                Ok((bundle, now + LOOK_AGAIN))
            }
            (Err(_), Some(error)) => Err(error),
            (shown, None) => shown,
        }
    }

    async fn ask(
        &self,
        context: &SetUpContext<'_>,
        source: &PodCertificateProjection,
    ) -> Result<PendingCertificate, VolumeError> {
        let failed = |what: &str, why: &dyn std::fmt::Display| {
            VolumeError::Refused(format!("while creating PodCertificateRequest: {what}: {why}"))
        };
        let client = context.objects.client().ok_or_else(|| failed("asking", &"this node has no API server"))?;
        let pod = context.pod;
        let node = node_name(context);
        let identity =
            identity(client, pod, &node).await.map_err(|why| failed("while reading the pod's identity", &why))?;
        let key = self.make_key(&source.key_type).await.map_err(|why| failed("while generating keypair", &why))?;
        let request = request(pod, node, identity, source, key.request);
        let all: Api<PodCertificateRequest> = Api::namespaced(client.clone(), pod.namespace());
        let made = all.create(&PostParams::default(), &request).await;
        let made = made.map_err(|error| failed("while creating on API", &error))?;
        Ok(PendingCertificate { key: key.pem, name: made.metadata.name.unwrap_or_default(), at: Timestamp::now() })
    }

    async fn make_key(&self, kind: &str) -> Result<PodKey, VolumeError> {
        let refused = |why: String| VolumeError::Refused(why);
        if let Some(key) = PodKey::generate(kind) {
            return key.map_err(|error| refused(error.to_string()));
        }
        let bits = match kind {
            "RSA3072" => "rsa_keygen_bits:3072",
            "RSA4096" => "rsa_keygen_bits:4096",
            "ECDSAP521" => return Err(refused("this node cannot make keys of the type ECDSAP521".to_owned())),
            _ => return Err(refused(format!("unknown key type {kind:?}"))),
        };
        let answer = self.tools.run("openssl", &["genpkey", "-algorithm", "RSA", "-pkeyopt", bits]).await?;
        if !answer.is_ok() {
            return Err(refused(format!("openssl failed: {}", answer.status())));
        }
        PodKey::of(answer.said.as_bytes()).map_err(|error| refused(error.to_string()))
    }
}

fn node_name(context: &SetUpContext<'_>) -> String {
    (context.node)().map(|node| node.name).unwrap_or_default()
}

/// The uids by which a signer can verify that the objects exist.
struct PodIdentity {
    account: String,
    node: String,
}

async fn identity(client: &client::Client, pod: &Pod, node: &str) -> kube::Result<PodIdentity> {
    let accounts: Api<ServiceAccount> = Api::namespaced(client.clone(), pod.namespace());
    let nodes: Api<Node> = Api::all(client.clone());
    let (account, node) = tokio::try_join!(accounts.get_metadata(account_of(pod)), nodes.get_metadata(node))?;
    Ok(PodIdentity { account: account.metadata.uid.unwrap_or_default(), node: node.metadata.uid.unwrap_or_default() })
}

fn account_of(pod: &Pod) -> &str {
    pod.pod_spec().service_account_name.as_deref().unwrap_or("default")
}

fn request(
    pod: &Pod,
    node: String,
    identity: PodIdentity,
    source: &PodCertificateProjection,
    stub: Vec<u8>,
) -> PodCertificateRequest {
    let owner = OwnerReference {
        api_version: "v1".to_owned(),
        kind: "Pod".to_owned(),
        name: pod.name().to_owned(),
        uid: pod.uid().to_owned(),
        ..OwnerReference::default()
    };
    PodCertificateRequest {
        metadata: ObjectMeta {
            namespace: Some(pod.namespace().to_owned()),
            generate_name: Some("req-".to_owned()),
            owner_references: Some(vec![owner]),
            ..ObjectMeta::default()
        },
        spec: PodCertificateRequestSpec {
            signer_name: source.signer_name.clone(),
            pod_name: pod.name().to_owned(),
            pod_uid: pod.uid().to_owned(),
            service_account_name: account_of(pod).to_owned(),
            service_account_uid: identity.account,
            node_name: node,
            node_uid: identity.node,
            max_expiration_seconds: source.max_expiration_seconds,
            stub_pkc_s10_request: ByteString(stub),
            unverified_user_annotations: source.user_annotations.clone(),
        },
        status: None,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::tools::recorded::Recorded;
    use super::*;

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).expect("a time")
    }

    fn found(kind: &str) -> PodCertificateRequest {
        let time = |second| at(second).to_string();
        let condition =
            json!({"type": kind, "status": "True", "reason": "R", "message": "m", "lastTransitionTime": time(0)});
        let issued = json!({"conditions": [condition], "certificateChain": "-----BEGIN CERTIFICATE-----\nAw==\n-----END CERTIFICATE-----\n",
            "beginRefreshAt": time(5000), "notAfter": time(9000)});
        let status = match kind {
            "Issued" => issued,
            "" => json!({}),
            _ => json!({"conditions": [condition]}),
        };
        let spec = json!({"maxExpirationSeconds": 3600, "nodeName": "", "nodeUID": "", "podName": "", "podUID": "",
            "serviceAccountName": "", "serviceAccountUID": "", "signerName": "", "stubPKCS10Request": ""});
        serde_json::from_value(json!({"metadata": {}, "spec": spec, "status": status})).expect("a request")
    }

    fn asked(second: i64) -> CertificateState {
        let asked = PendingCertificate { key: "new".into(), name: "req-1".into(), at: at(second) };
        CertificateState { asked: Some(asked), ..CertificateState::default() }
    }

    #[test]
    fn a_pod_waits_for_its_signer() {
        let not_yet = Err("credential bundle is not issued yet".to_owned());
        let refused = |how| Err(format!("PodCertificateRequest was permanently {how}: reason=\"R\" message=\"m\""));
        let cases = [
            // (the request, the time, the visible files, whether to request again)
            (None, 10, not_yet.clone(), false),
            (None, 700, not_yet.clone(), true),
            (Some(""), 700, not_yet, false),
            (Some("Issued"), 10, Ok("new".to_owned()), false),
            (Some("Denied"), 10, refused("denied"), false),
            (Some("Failed"), 10, refused("failed"), false),
        ];
        for (kind, now, shown, again) in cases {
            let mut held = asked(0);
            let told = held.follow("n", kind.map(found).as_ref(), at(now), Duration::from_secs(7));
            let found = held.show(at(now)).map(|(bundle, _)| bundle.key).map_err(|error| error.to_string());
            assert_eq!((found, held.must_ask(at(now))), (shown, again), "{kind:?} at {now}");
            let expected = match kind {
                Some("Denied") => {
                    Some(("Denied", "PodCertificateRequest n/req-1 was denied, reason=\"R\", message=\"m\""))
                }
                Some("Failed") => Some(("Failed", "PodCertificateRequest n/req-1 failed, reason=\"R\", message=\"m\"")),
                _ => None,
            };
            assert_eq!(told.as_ref().map(|(reason, text)| (*reason, text.as_str())), expected);
        }
    }

    #[test]
    fn a_certificate_is_renewed_in_time_and_kept_until_then() {
        let mut held = asked(0);
        assert_eq!(held.follow("n", Some(&found("Issued")), at(10), Duration::from_secs(7)), None);
        let (bundle, again) = held.show(at(10)).expect("issued");
        assert_eq!((bundle.chain.lines().count(), again), (3, at(5007)));
        assert!(!held.must_ask(at(5006)) && held.must_ask(at(5007)));
        held.asked = asked(5007).asked;
        assert_eq!(held.follow("n", Some(&found("")), at(5008), Duration::ZERO), None);
        assert_eq!(held.show(at(5008)).ok().map(|(bundle, again)| (bundle.key, again)), Some(("new".into(), at(5068))));
        let reasons = |told: Vec<Told>| told.into_iter().map(|(reason, _)| reason).collect::<Vec<_>>();
        assert_eq!(reasons(held.complaints(at(5600))), Vec::<&str>::new());
        assert_eq!(reasons(held.complaints(at(5700))), ["CertificateOverdueForRefresh"]);
        assert_eq!(reasons(held.complaints(at(9001))), ["CertificateExpired"]);
        assert_eq!(reasons(held.complaints(at(9002))), Vec::<&str>::new());
    }

    #[tokio::test]
    async fn keys_are_of_the_type_that_the_pod_names() {
        let certificates = PodCertificates::new(Arc::new(Recorded::new(&[("openssl", 127, "")])));
        for (kind, why) in [
            ("ED25519", None),
            ("RSA3072", Some("openssl is not installed on this node: install openssl")),
            ("ECDSAP521", Some("this node cannot make keys of the type ECDSAP521")),
            ("DSA", Some("unknown key type \"DSA\"")),
        ] {
            let made = certificates.make_key(kind).await.err().map(|error| error.to_string());
            assert_eq!(made.as_deref(), why, "{kind}");
        }
    }
}
