//! The names that completion offers for an argument.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Arg, ArgMatches, CommandFactory as _};
use client::Api;
use config::Cli;
use config::cluster_wide::RULES;
use k8s_openapi::api::core::v1::{Namespace, Node};
use kube::api::ListParams;

/// The shell waits meanwhile, so a cluster that does not answer gives no candidates.
const ANSWER_LIMIT: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum CandidateKind {
    DevCluster,
    DevNode,
    /// The key of a setting of any scope, and the text that follows it.
    Key(&'static str),
    ClusterKey(&'static str),
    Namespace,
    Node,
}

impl CandidateKind {
    /// `path` has the names of the argument's command, such as `["settings", "set"]`.
    pub fn of(path: &[&str], argument: &Arg) -> Option<Self> {
        let value = argument.get_value_names().and_then(<[_]>::first).map_or("", |name| name.as_str());
        Some(match (path, argument.get_id().as_str(), value) {
            (["dev", ..], _, "CLUSTER") => Self::DevCluster,
            (["dev", ..], _, "NODE") => Self::DevNode,
            (["dev", ..], "set", _) => Self::Key("="),
            (["settings"], _, "KEY") => Self::Key(""),
            (["settings", _], _, "KEY") => Self::ClusterKey(""),
            (["settings", _], _, "KEY=VALUE") => Self::ClusterKey("="),
            (_, "namespace", _) | (_, _, "NAMESPACE") => Self::Namespace,
            (_, _, "NODE") | (["machine" | "server", "remove" | "replace"], "name" | "old" | "new", _) => Self::Node,
            _ => return None,
        })
    }

    pub fn names(self) -> Vec<String> {
        match self {
            Self::DevCluster => dev_cluster::cluster_names(),
            Self::DevNode => dev_cluster::node_names(),
            Self::Key(end) => all_keys().into_iter().map(|key| key + end).collect(),
            Self::ClusterKey(end) => RULES.rules.keys().map(|key| format!("{key}{end}")).collect(),
            Self::Namespace | Self::Node => self.ask_cluster().unwrap_or_default(),
        }
    }

    fn ask_cluster(self) -> Option<Vec<String>> {
        // The shell passes the unfinished command line after `--`.
        let kubeconfig = kubeconfig_of(std::env::args_os().skip_while(|word| word != "--").skip(1).collect())?;
        let listing = async {
            let client = client::from_kubeconfig_with_agent(&kubeconfig, "coracle").await.ok()?;
            let all = ListParams::default();
            let list = match self {
                Self::Node => Api::<Node>::all(client).list_metadata(&all).await,
                _ => Api::<Namespace>::all(client).list_metadata(&all).await,
            };
            Some(list.ok()?.into_iter().filter_map(|object| object.metadata.name).collect())
        };

        host::host_names::use_no_modules();
        pki::tls::install_provider();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().ok()?;
        let names = runtime.block_on(async { tokio::time::timeout(ANSWER_LIMIT, listing).await });
        // A look-up of the server's name may still hang.
        runtime.shutdown_background();
        names.ok()?
    }
}

fn all_keys() -> Vec<String> {
    let cli = Cli::command();
    let flags = ["server", "agent"].into_iter().filter_map(|role| cli.find_subcommand(role));
    let flags = flags.flat_map(clap::Command::get_arguments).filter(|flag| !flag.is_hide_set());
    let keys = flags.filter_map(Arg::get_long).filter(|key| config::config_keys::unknown(&cli, key).is_none());
    Vec::from_iter(std::collections::BTreeSet::from_iter(keys.map(str::to_owned)))
}

/// The kubeconfig that this unfinished command will use.
fn kubeconfig_of(words: Vec<OsString>) -> Option<PathBuf> {
    let words = config::config_file::expand(words.clone()).map_or(words, |expanded| expanded.arguments);
    let matches = Cli::command().ignore_errors(true).try_get_matches_from(words).ok()?;
    let levels = std::iter::successors(Some(&matches), |level| Some(level.subcommand()?.1));
    levels.filter_map(|level: &ArgMatches| level.try_get_one::<PathBuf>("kubeconfig").ok()?.cloned()).last()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unfinished_command_names_its_kubeconfig() {
        for line in
            ["volume ls --kubeconfig /k -n ", "machine remove --kubeconfig /k ", "recover --kubeconfig=/k -n sh"]
        {
            let words = ["coracle"].into_iter().chain(line.split(' ')).map(OsString::from).collect();
            assert_eq!(kubeconfig_of(words), Some("/k".into()), "{line}");
        }
    }
}
