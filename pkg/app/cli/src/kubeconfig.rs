//! `coracle kubeconfig`: the administrator's kubeconfig for another computer.

use std::io::Write as _;
use std::net::IpAddr;
use std::time::Duration;

use admin_api::paths::SERVERS_PATH;
use admin_api::servers::ServerList;
use anyhow::{Context as _, bail};
use client::raw;
use config::joining::AdminOptions;
use config::machine::KubeconfigOptions;
use fleet::{host_and_port, with_port};
use futures::future::LocalBoxFuture;

use crate::admin;

const CHECK_LIMIT: Duration = Duration::from_secs(5);

pub fn run(
    KubeconfigOptions { admin, address, output }: KubeconfigOptions,
) -> LocalBoxFuture<'static, anyhow::Result<()>> {
    Box::pin(async move {
        let mut config = admin::current_context(&admin)?;
        let is_dev_cluster = config.clusters.first().is_some_and(|named| crate::dev::is_own(&named.name));
        let server = config.clusters.first_mut().and_then(|named| named.cluster.as_mut()?.server.as_mut());
        let server = server.context("the kubeconfig names no server")?;
        let address = match address {
            Some(address) => address,
            // Its servers know only their addresses behind the forwarded port.
            None if is_dev_cluster => server.clone(),
            None => outside_host(&admin).await?,
        };
        let (host, port) = admin::split_url(&address);
        anyhow::ensure!(
            !host.is_empty() && port.is_none_or(|port| port.parse::<u16>().is_ok()),
            "--address {address:?}: expected HOST or HOST:PORT"
        );
        *server = format!("https://{}", with_port(host, port.or(admin::split_url(server).1).unwrap_or("443")));

        let text = serde_saphyr::to_string(&config)?;
        check(&text, host).await?;
        match output {
            Some(file) => crate::create_private(&file, &text)?,
            None => print!("{text}"),
        }
        Ok(())
    })
}

async fn outside_host(admin: &AdminOptions) -> anyhow::Result<String> {
    let settings = crate::shared_settings::report(admin).await?.settings;
    if let Some(vip) = settings.into_iter().find(|row| row.key == "vip" && row.value.parse::<IpAddr>().is_ok()) {
        return Ok(vip.value);
    }

    let servers: ServerList = admin::get(admin, SERVERS_PATH).await?;
    let own = servers.members.iter().find(|member| member.id == servers.answered_by && !member.address.is_empty());
    Ok(host_and_port(&own.context("the server reports no address; give --address")?.address).0.to_owned())
}

/// Silence is only worth a warning, because a server may not reach its own public address.
async fn check(kubeconfig: &str, host: &str) -> anyhow::Result<()> {
    let mut file = tempfile::NamedTempFile::new()?;
    file.write_all(kubeconfig.as_bytes())?;
    let client = client::from_kubeconfig(file.path()).await.context("--address")?;

    let cause = match tokio::time::timeout(CHECK_LIMIT, raw::get(&client, "/version")).await {
        Ok(Ok(_)) => return Ok(()),
        // TLS errors show their reason only in the Debug form.
        Ok(Err(error)) if format!("{error:?}").contains("NotValidForName") => {
            bail!("the servers' certificates lack {host}; add it to the setting tls-san")
        }
        Ok(Err(error)) => raw::root_cause(&error),
        Err(_) => "no answer".to_owned(),
    };
    eprintln!("warning: this machine does not reach the cluster at {host}: {cause}");
    Ok(())
}
