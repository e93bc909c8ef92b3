//! Failures of single requests, each for one account in one case of a test.
//!
//! The objects of a case have its name, `case-<number>`, in their own name or their namespace.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use api_fixture::Api;
use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::{Method, Request, Response};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full};
use kube::client::Body;
use parking_lot::Mutex;
use serde_json::{Value, json};
use testkit::{Wait, ensure};
use tower::{BoxError, Service, ServiceExt as _};

/// The fate of a write.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Fault {
    /// Refused without an effect: as a conflict, or because the server is busy.
    Refused,
    /// Done, but the response is lost.
    Unanswered,
    /// Somebody deletes the object just before. If it is the user's, he creates it again.
    Deleted,
    /// The user replaces the first object of the case just before, by one of the same name.
    Replaced,
    /// The process ends before the write is done.
    DiesBefore,
    /// The process ends after the write is done.
    DiesAfter,
}

impl Fault {
    pub const ALL: [Self; 6] =
        [Self::Refused, Self::Unanswered, Self::Deleted, Self::Replaced, Self::DiesBefore, Self::DiesAfter];

    pub fn kills(self) -> bool {
        matches!(self, Self::DiesBefore | Self::DiesAfter)
    }
}

/// An object of the user, with all his changes.
#[derive(Clone)]
struct Own {
    collection: String,
    manifest: Value,
    /// Patches with the paths that they go to. Clones share them: the user may add one during a replacement.
    merges: Arc<Mutex<Vec<(String, Value)>>>,
    /// Held until the object exists. A write to another object of the case can bring the fault before that.
    creating: Arc<tokio::sync::Mutex<()>>,
}

impl Own {
    fn path(&self) -> String {
        format!("{}/{}", self.collection, self.manifest["metadata"]["name"].as_str().unwrap_or_default())
    }

    /// Deletes the object. The next one follows at once, or when controllers have released this one.
    async fn replace(self, api: &Arc<Api>, renewing: Arc<()>) {
        let api = api.clone();
        // A task of its own, because the controllers may end meanwhile.
        let renew = async move {
            drop(self.creating.lock().await);
            api.delete(&format!("{}{AT_ONCE}", self.path())).await;
            create(&api, &self.collection, &self.manifest).await;
            for (path, patch) in (0..).map_while(|index| self.merges.lock().get(index).cloned()) {
                repeat(&api, "PATCH", &path, &patch, &[200, 404]).await;
            }
            drop(renewing);
        };
        let renewed = tokio::spawn(renew);
        // A controller may wait for this very write before it releases the object.
        let _ = tokio::time::timeout(Duration::from_millis(200), renewed).await;
    }
}

struct Case {
    account: &'static str,
    /// The number of the write that fails, and its fate.
    fault: Option<(usize, Fault)>,
    /// The user's objects, the subject first.
    own: Vec<Own>,
    /// For each write of the account, whether its object cannot be deleted just before.
    writes: Vec<bool>,
    /// Names of objects that the account created for this case, as some do not tell the case.
    made: HashSet<String>,
    /// Whether the controllers must restart for this case to go on.
    hangs: bool,
    /// Shared with those who are about to create an object again.
    renewing: Arc<()>,
}

#[derive(Clone, Default)]
pub struct Faults(Arc<Mutex<HashMap<u32, Case>>>);

/// How people delete: with everything that belongs to the object, also if it is a Job.
const AT_ONCE: &str = "?gracePeriodSeconds=0&propagationPolicy=Background";

pub type Answer = Response<UnsyncBoxBody<Bytes, BoxError>>;

impl Faults {
    pub fn expect(&self, number: u32, account: &'static str, fault: Option<(usize, Fault)>) {
        let case = Case {
            account,
            fault,
            own: Vec::new(),
            writes: Vec::new(),
            made: HashSet::new(),
            hangs: false,
            renewing: Arc::default(),
        };
        self.0.lock().insert(number, case);
    }

    /// Whether the user is about to create an object again.
    pub fn is_renewing(&self, number: u32) -> bool {
        Arc::strong_count(&self.0.lock()[&number].renewing) > 1
    }

    /// Returns when the controllers have started again.
    pub async fn restart(&self, number: u32) {
        self.0.lock().entry(number).and_modify(|case| case.hangs = true);
        let restarted = || {
            ensure!(!self.0.lock()[&number].hangs, "the controllers have not started again");
            Ok(())
        };
        Wait::polling().until(async || restarted()).await.unwrap();
    }

    /// The user creates an object of the case.
    pub async fn create(&self, api: &Api, number: u32, collection: &str, manifest: &Value) {
        let creating = Arc::<tokio::sync::Mutex<()>>::default();
        let _until_created = creating.clone().lock_owned().await;
        let own =
            Own { collection: collection.to_owned(), manifest: manifest.clone(), merges: Arc::default(), creating };
        self.0.lock().entry(number).and_modify(|case| case.own.push(own));
        create(api, collection, manifest).await;
    }

    /// The user changes an object.
    pub async fn merge(&self, api: &Api, number: u32, path: &str, patch: &Value) {
        let note = |case: &mut Case| {
            let own = case.own.iter().find(|own| own.path() == object_of(path));
            own.into_iter().for_each(|own| own.merges.lock().push((path.to_owned(), patch.clone())));
        };
        self.0.lock().entry(number).and_modify(note);
        repeat(api, "PATCH", path, patch, &[200]).await;
    }

    /// The user deletes an object, for good.
    pub async fn delete(&self, api: &Api, number: u32, path: &str) {
        let object = path.split('?').next().unwrap_or_default();
        self.0.lock().entry(number).and_modify(|case| case.own.retain(|own| own.path() != object));
        repeat(api, "DELETE", path, &Value::Null, &[200]).await;
    }

    /// For each write of the case's account so far, the faults that it can have.
    pub fn possible(&self, number: u32) -> Vec<Vec<Fault>> {
        let of = |stays: &bool| Fault::ALL.into_iter().filter(|fault| !stays || *fault != Fault::Deleted).collect();
        self.0.lock()[&number].writes.iter().map(of).collect()
    }

    /// The case is over, whether it had its fault or not.
    pub fn end(&self, number: u32) {
        self.0.lock().entry(number).and_modify(|case| case.fault = None);
    }

    /// The number of cases that will yet end the process.
    pub fn deadly(&self) -> usize {
        self.0.lock().values().filter(|case| case.fault.is_some_and(|(_, fault)| fault.kills())).count()
    }

    /// The number of cases that wait for a new process.
    pub fn hanging(&self) -> usize {
        self.0.lock().values().filter(|case| case.hangs).count()
    }

    pub fn release(&self) {
        self.0.lock().values_mut().for_each(|case| case.hangs = false);
    }

    /// A service in front of `inner` that fails the writes of `account`.
    pub fn before<S, B>(
        &self,
        api: &Api,
        account: &str,
        inner: S,
    ) -> impl Service<Request<Body>, Response = Answer, Error = BoxError, Future: Send> + Clone + Send + Sync + use<S, B>
    where
        S: Service<Request<Body>, Response = Response<B>, Future: Send, Error: Into<BoxError>>,
        S: Clone + Send + Sync + 'static,
        B: http_body::Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
    {
        let faults = self.clone();
        let account = account.rsplit(':').next().unwrap_or_default().to_owned();
        let api = Arc::new(api.as_user(apimachinery::UserInfo::new("admin", ["system:masters"])));
        tower::service_fn(move |request: Request<Body>| {
            let faults = faults.clone();
            let api = api.clone();
            let account = account.clone();
            let inner = inner.clone();
            async move {
                let (request, fault) = faults.take(&account, request).await?;
                let forward = async |request| -> Result<Answer, BoxError> {
                    let answer = inner.oneshot(request).await.map_err(Into::into)?;
                    Ok(answer.map(|body| body.map_err(Into::into).boxed_unsync()))
                };
                let Some((number, fault)) = fault else { return forward(request).await };
                match fault {
                    Fault::Refused => return refuse(request.method()),
                    Fault::Deleted => faults.remove(&api, number, &object_of(request.uri().path())).await,
                    Fault::Replaced => faults.replace_subject(&api, number).await,
                    Fault::Unanswered | Fault::DiesBefore | Fault::DiesAfter => {}
                }
                let answer = if fault == Fault::DiesBefore { None } else { Some(forward(request).await) };
                if fault.kills() {
                    faults.0.lock().entry(number).and_modify(|case| case.hangs = true);
                    return std::future::pending().await;
                }
                match answer {
                    Some(answer) if fault != Fault::Unanswered => answer,
                    _ => Err("the connection was lost".into()),
                }
            }
        })
    }

    /// Counts a write; returns its fault if it has one.
    async fn take(
        &self,
        account: &str,
        request: Request<Body>,
    ) -> Result<(Request<Body>, Option<(u32, Fault)>), BoxError> {
        let path = request.uri().path();
        if request.method() == Method::GET || path.contains("/events") || self.0.lock().is_empty() {
            return Ok((request, None));
        }
        let in_path = case_in(path);
        let object = object_of(path);
        let (head, body) = request.into_parts();
        let body = body.collect().await?.to_bytes();
        let number = in_path.or_else(|| case_in(&String::from_utf8_lossy(&body)));
        let creates = head.method == Method::POST;
        let sent: Value = serde_json::from_slice(&body).unwrap_or_default();
        let request = Request::from_parts(head, Body::from(body.to_vec()));
        let mut cases = self.0.lock();
        let name = object.rsplit('/').next().unwrap_or_default();
        let maker = || cases.iter().find(|(_, case)| case.made.contains(name)).map(|(number, _)| *number);
        let number = number.or_else(maker);
        let Some((number, case)) = number.and_then(|number| Some((number, cases.get_mut(&number)?))) else {
            return Ok((request, None));
        };
        if case.account != account {
            return Ok((request, None));
        }
        if let Some(name) = sent["metadata"]["name"].as_str().filter(|_| creates) {
            case.made.insert(name.to_owned());
        }
        let write = case.writes.len();
        // There is nothing to delete yet, or all of the case's objects would go with their kind.
        let stays = creates || object.contains("/customresourcedefinitions/");
        case.writes.push(stays);
        let due = case.fault.take_if(|(step, fault)| *step == write && !(stays && *fault == Fault::Deleted));
        Ok((request, due.map(|(_, fault)| (number, fault))))
    }

    async fn replace_subject(&self, api: &Arc<Api>, number: u32) {
        let (subject, renewing) = {
            let case = &self.0.lock()[&number];
            (case.own.first().cloned(), case.renewing.clone())
        };
        if let Some(subject) = subject {
            subject.replace(api, renewing).await;
        }
    }

    async fn remove(&self, api: &Arc<Api>, number: u32, path: &str) {
        let (own, renewing) = {
            let case = &self.0.lock()[&number];
            (case.own.iter().find(|own| own.path() == path).cloned(), case.renewing.clone())
        };
        match own {
            Some(own) => own.replace(api, renewing).await,
            None => drop(api.delete(&format!("{path}{AT_ONCE}")).await),
        }
    }
}

/// Creates an object as soon as an earlier one of its name is gone and its namespace is ready. Does nothing if the
/// namespace is deleted.
async fn create(api: &Api, collection: &str, object: &Value) {
    repeat(api, "POST", collection, object, &[201, 404]).await;
}

/// Repeats a request of the user until the response has one of these codes. `null` is no body.
///
/// The wait owns all that it uses, because only then can the compiler tell that it may move between threads.
fn repeat(api: &Api, method: &'static str, path: &str, body: &Value, codes: &'static [u16]) -> BoxFuture<'static, ()> {
    let kind = if method == "PATCH" { "application/merge-patch+json" } else { "application/json" };
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let request = Arc::new((api.as_user(api.user.clone()), path.to_owned(), body));

    let accepted = move || {
        let request = request.clone();
        async move {
            let (api, path, body) = &*request;
            let response = api.send_bytes(method, path, kind, body.clone()).await;
            let is_terminating = || response.json()["details"]["causes"][0]["reason"] == "NamespaceTerminating";
            let code = if response.code == 403 && is_terminating() { 404 } else { response.code };
            ensure!(codes.contains(&code), "{}", response.json());
            Ok(())
        }
        .boxed()
    };
    Wait::polling().until(accepted).map(Result::unwrap).boxed()
}

fn case_in(text: &str) -> Option<u32> {
    let (_, rest) = text.split_once("case-")?;
    let end = rest.find(|c: char| !c.is_ascii_digit()).unwrap_or(rest.len());
    rest[..end].parse().ok()
}

/// The path of the object without its subresource.
fn object_of(path: &str) -> String {
    let subresources = ["status", "scale", "finalize", "approval", "binding", "eviction"];
    match path.rsplit_once('/') {
        Some((object, last)) if subresources.contains(&last) => object.to_owned(),
        _ => path.to_owned(),
    }
}

fn refuse(method: &Method) -> Result<Answer, BoxError> {
    let (code, reason, message) = match *method {
        Method::POST => (503, "ServiceUnavailable", "the server is currently unable to handle the request"),
        _ => (
            409,
            "Conflict",
            "the object has been modified; please apply your changes to the latest version and try again",
        ),
    };
    let status = json!({
        "kind": "Status", "apiVersion": "v1", "status": "Failure", "reason": reason, "message": message, "code": code,
    });
    let body = Full::new(Bytes::from(status.to_string())).map_err(|never| match never {}).boxed_unsync();
    Ok(Response::builder().status(code).header("content-type", "application/json").body(body)?)
}
