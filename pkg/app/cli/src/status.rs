//! `coracle status` and `coracle server remove`: the servers of the cluster.

mod report;

use anyhow::{anyhow, bail};
use apiserver::snapshots::{CHECK, PATH};
use auth::bootstrap::joining::{SERVERS_PATH, STORE_PATH};
use client::raw;
use config::joining::AdminOptions;
use config::store::{Form, StatusOptions};
use report::Report;
use serde_json::{Value, json};

use crate::admin;

/// Prints the servers and their health. Fails if there is any problem.
pub async fn run(options: &StatusOptions) -> anyhow::Result<()> {
    let admin = &options.admin;
    // This comes first: a ready server has every acknowledged write, and the others are then compared with it.
    let ready = raw::get(&admin::connect(admin).await?, "/readyz").await.is_ok();
    let (servers, store) = tokio::try_join!(admin::get(admin, SERVERS_PATH), admin::get(admin, STORE_PATH))?;
    let report = Report::new(&servers, &store, ready).with_backups(check_backups(admin).await?);
    match options.output {
        Form::Table => print!("{report}"),
        Form::Json => println!("{}", serde_json::to_string_pretty(&report)?),
    }
    if !report.problems.is_empty() {
        bail!("{}", report.problems.join("; "));
    }
    Ok(())
}

/// Null if the server has no bucket, or cannot be asked: it has an earlier version, or the user is no administrator. The
/// leader's last check then stands.
async fn check_backups(admin: &AdminOptions) -> anyhow::Result<Value> {
    match raw::send(&admin::connect(admin).await?, "GET", &format!("{PATH}/{CHECK}"), &Value::Null).await {
        Err(kube::Error::Api(status)) if matches!(status.code, 403..=405) => Ok(Value::Null),
        Err(error) => {
            Ok(json!({ "problems": [format!("the backups cannot be checked: {}", raw::root_cause(&error))] }))
        }
        Ok(verdict) => Ok(verdict),
    }
}

/// The same report of a ready server, as JSON.
pub async fn as_json(client: client::Client) -> Option<Value> {
    let get = async |path| raw::send(&client, "GET", path, &Value::Null).await;
    let (servers, store) = tokio::try_join!(get(SERVERS_PATH), get(STORE_PATH)).ok()?;
    serde_json::to_value(Report::new(&servers, &store, true)).ok()
}

/// Removes a server from the cluster.
pub async fn remove(options: &AdminOptions, name: &str) -> anyhow::Result<()> {
    let client = admin::connect(options).await?;
    match raw::send(&client, "DELETE", &format!("{SERVERS_PATH}/{name}"), &Value::Null).await {
        Ok(_) => {
            println!("server {name:?} removed; run `coracle kubectl delete node {name}` if its node is gone too");
            Ok(())
        }
        Err(kube::Error::Api(status)) => Err(anyhow!(status.message.clone())),
        Err(error) => Err(error.into()),
    }
}
