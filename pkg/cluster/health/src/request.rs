//! The requests of the checks, and the reasons why a check could not run.

use std::time::Duration;

use admin_api::problem::Problem;
use client::{Client, raw};
use serde::de::DeserializeOwned;

const LIMIT: Duration = Duration::from_secs(15);

#[derive(Debug, thiserror::Error)]
pub enum CheckError {
    #[error("the server is not ready")]
    NotReady,
    #[error("the server did not answer within {} s", LIMIT.as_secs())]
    Timeout,
    #[error("{}", explain(.0))]
    Api(#[from] kube::Error),
}

fn explain(error: &kube::Error) -> String {
    match error {
        kube::Error::Api(status) => status.message.clone(),
        error => raw::root_cause(error),
    }
}

impl CheckError {
    pub fn problem(&self, area: &str, what: &str) -> Problem {
        Problem::unchecked(area, what, &self.to_string())
    }
}

pub async fn get<T: DeserializeOwned>(client: &Client, path: &str) -> kube::Result<T> {
    apimachinery::json::from_str(&raw::get(client, path).await?).map_err(kube::Error::SerdeError)
}

pub async fn in_time<T>(check: impl Future<Output = kube::Result<T>>) -> Result<T, CheckError> {
    Ok(tokio::time::timeout(LIMIT, check).await.map_err(|_| CheckError::Timeout)??)
}
