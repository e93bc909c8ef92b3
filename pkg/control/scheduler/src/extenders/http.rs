//! Sends a question to an extender, and limits the time and the size of its answer.

use apimachinery::json;
use client::raw::root_cause;
use component_base::http::{Client, full_body};
use http::header::CONTENT_TYPE;
use http::{Method, Request};
use http_body_util::{BodyExt as _, Limited};
use hyper_rustls::{FixedServerNameResolver, HttpsConnectorBuilder};
use hyper_util::client::legacy;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use serde::Serialize;
use serde_json::Value;
use tower::BoxError;

use super::error::ExtenderError;
use crate::configuration::{ExtenderConfig, ExtenderTls};

/// An answer may repeat the question, which lists the nodes, and have this much more.
const ANSWER_EXTRA: usize = 1 << 20;

/// The connections to an extender.
pub struct ExtenderConnection(Client);

impl ExtenderConnection {
    pub fn new(tls: &ExtenderTls) -> Self {
        let mut http = HttpConnector::new();
        http.enforce_http(false);
        http.set_nodelay(true);
        let mut builder = HttpsConnectorBuilder::new().with_tls_config(tls.config.clone()).https_or_http();
        if let Some(name) = &tls.server_name {
            builder = builder.with_server_name_resolver(FixedServerNameResolver::new(name.clone()));
        }
        let mut settings = legacy::Client::builder(TokioExecutor::new());
        settings.timer(TokioTimer::new()).pool_timer(TokioTimer::new());
        Self(Client::new(&settings, builder.enable_all_versions().wrap_connector(http)))
    }

    /// Posts `question` to a verb of the extender, and returns its answer.
    pub async fn ask(
        &self,
        extender: &ExtenderConfig,
        verb: &str,
        question: &impl Serialize,
    ) -> Result<Value, ExtenderError> {
        let url = format!("{}/{verb}", extender.url);
        let asking = async {
            let body = serde_json::to_vec(question)?;
            let limit = body.len() + ANSWER_EXTRA;
            let request = Request::builder().method(Method::POST).uri(&url).header(CONTENT_TYPE, "application/json");
            let request = request.body(full_body(body.into()))?;
            let response = self.0.request(request).await.map_err(|error| root_cause(&error))?;
            if response.status() != 200 {
                return Err(format!("code {}", response.status().as_u16()).into());
            }
            let answer = Limited::new(response.into_body(), limit).collect().await?.to_bytes();
            json::from_slice(&answer).map_err(|error| BoxError::from(format!("answer: {error}")))
        };
        let answer = tokio::time::timeout(extender.timeout, asking).await;
        let answer = answer.unwrap_or_else(|_| Err(format!("no answer within {:?}", extender.timeout).into()));
        answer.map_err(|cause| ExtenderError::Request { verb: verb.to_owned(), url, cause })
    }
}
