//! Turns the flags of kube-apiserver into those of a server. The table of [`config::k3s`] decides about all flags that
//! this module does not know: each works, is named in the log, or stops the start.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};
use clap::Parser as _;
use config::{Cli, Command, ServerOptions, config_file};
use pki::{KeyPair, Leaf, Roots};
use server::api_only::{self, GivenKeys};

use crate::etcd;
use crate::flags::GoFlags;

/// Turns on garbage collection and the deletion of namespaces.
const GC_VARIABLE: &str = "CORACLE_ENVTEST_GC";
/// These change nothing that a test can see.
const HARMLESS: [&str; 3] = [
    "endpoint-reconciler-type",
    "insecure-bind-address",
    // The public half of the signing key.
    "service-account-key-file",
];

/// A repeated flag adds to these.
const LISTS: [&str; 4] = ["api-audiences", "disable-admission-plugins", "enable-admission-plugins", "runtime-config"];

pub(crate) async fn run(mut flags: GoFlags) -> anyhow::Result<()> {
    let finishes_deletions = match std::env::var(GC_VARIABLE).as_deref() {
        Ok("1" | "true") => true,
        Ok("" | "0" | "false") | Err(_) => false,
        Ok(other) => bail!("{GC_VARIABLE}={other}: use true or false"),
    };
    let keys = read_keys(&mut flags)?;
    let stores = flags.take_list("etcd-servers");
    let mut options = server_options(flags)?;
    options.common.data_dir = etcd::data_dir(stores.first().context("--etcd-servers is required")?).await?.join("db");
    api_only::run(options, keys, finishes_deletions).await
}

fn read_keys(flags: &mut GoFlags) -> anyhow::Result<GivenKeys> {
    let directory = flags.take("cert-dir").map(PathBuf::from);
    let mut serving = |flag, name| {
        let file = flags.take(flag).map(PathBuf::from).or_else(|| Some(directory.as_ref()?.join(name)));
        file.with_context(|| format!("--cert-dir or --{flag} is required"))
    };
    let cert = read(&serving("tls-cert-file", "apiserver.crt")?, pki::tls::certs_from_pem)?.swap_remove(0);
    let key = read(&serving("tls-private-key-file", "apiserver.key")?, KeyPair::from_pem)?;
    let clients = read(flags.require("client-ca-file")?.as_ref(), pki::tls::certs_from_pem)?;
    Ok(GivenKeys {
        serving: Leaf { cert, key },
        client_authorities: Roots::new(clients)?,
        service_key: read(flags.require("service-account-signing-key-file")?.as_ref(), KeyPair::from_pem)?,
    })
}

fn read<T>(file: &Path, parse: fn(&[u8]) -> Result<T, pki::Error>) -> anyhow::Result<T> {
    let bytes = std::fs::read(file).with_context(|| file.display().to_string())?;
    parse(&bytes).with_context(|| file.display().to_string())
}

fn server_options(mut flags: GoFlags) -> anyhow::Result<ServerOptions> {
    for flag in HARMLESS.into_iter().filter(|flag| flags.take(flag).is_some()) {
        tracing::info!("--{flag} has no effect here");
    }
    let mut modes = flags.take_list("authorization-mode");
    // It concerns only the users system:node:NAME, who have no permissions without it.
    if !modes.iter().any(|mode| mode == "Node") {
        modes.insert(0, "Node".to_owned());
    }
    let mut lists: Vec<_> = LISTS.into_iter().map(|flag| (flag, flags.take_list(flag))).collect();
    lists.push(("authorization-mode", modes));
    let lists = lists.into_iter().filter(|(_, items)| !items.is_empty());
    flags.0.extend(lists.map(|(flag, items)| (flag.to_owned(), items.join(","))));

    // The machine's own configuration file is for its own server.
    let fixed = ["coracle", "server", "--config=/dev/null", "--disable-agent"].map(OsString::from);
    let passed = flags.0.iter().map(|(flag, value)| format!("--kube-apiserver-arg={flag}={value}").into());
    let expanded = config_file::expand(fixed.into_iter().chain(passed).collect())?;
    expanded.notes.iter().for_each(|note| tracing::info!("{note}"));
    match Cli::try_parse_from(expanded.arguments)?.command {
        Command::Server(options) => Ok(options),
        _ => bail!("the flags are not those of a server"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(line: &str) -> anyhow::Result<ServerOptions> {
        server_options(GoFlags::parse(line.split(' ').map(str::to_owned))?)
    }

    #[test]
    fn the_flags_of_suites_work_or_are_refused_by_name() {
        let usual = "--allow-privileged=true --authorization-mode=RBAC --secure-port=1234 --runtime-config=api/all \
                     --disable-admission-plugins=ServiceAccount --disable-admission-plugins Priority \
                     --service-cluster-ip-range=10.0.0.0/24 --endpoint-reconciler-type=none --watch-cache=false \
                     --enable-priority-and-fairness=false --feature-gates=SidecarContainers=true --insecure-port=0";
        let given = options(usual).unwrap();
        assert_eq!(given.api.https_listen_port, 1234);
        assert_eq!(given.authorization.disable_admission_plugins, ["ServiceAccount", "Priority"]);
        assert!(
            config::runtime_config::served(&given.api.runtime_config).contains(&"scheduling.k8s.io/v1beta1".to_owned())
        );
        for flag in ["feature-gates=A=true", "token-auth-file=x", "allow-privileged=false"] {
            let error = format!("{:#}", options(&format!("--{flag}")).unwrap_err());
            assert!(error.contains(flag.split('=').next().unwrap()), "{error}");
        }
    }
}
