//! On a machine without a server, commands for administrators use `KUBECONFIG`. A server ignores it, because it may name
//! another cluster.

use std::ffi::OsString;
use std::path::Path;

use clap::Command;

const SERVER_VARIABLE: &str = "CORACLE_KUBECONFIG_OUTPUT";
const SIGNS_OF_SERVER: [&str; 2] = ["/etc/coracle/coracle.yaml", "/var/lib/coracle/server/db"];

/// `arguments` have the keys of the configuration file already, and `command` is at the position `at` in them.
pub(crate) fn insert((at, command): (usize, &Command), arguments: &mut Vec<OsString>, names_a_store: bool) {
    if wants_one(command, arguments, names_a_store)
        && !has_server()
        && let Some(files) = std::env::var_os("KUBECONFIG").filter(|files| !files.is_empty()).or_else(default_file)
    {
        arguments.splice(at + 1..at + 1, ["--kubeconfig".into(), files]);
    }
}

pub fn has_server() -> bool {
    std::env::var_os(SERVER_VARIABLE).is_some() || SIGNS_OF_SERVER.iter().any(|path| Path::new(path).exists())
}

/// kubectl's default file, if its current context is a development cluster. Nobody has chosen that file for this command,
/// so it must not lead to just any cluster.
pub fn default_file() -> Option<OsString> {
    let file = std::env::home_dir()?.join(".kube/config");
    let kubeconfig = client::read_kubeconfig(&file).ok()?;
    let name = kubeconfig.current_context?;
    let context = kubeconfig.contexts.into_iter().find(|context| context.name == name)?.context?;
    let server = kubeconfig.clusters.into_iter().find(|cluster| cluster.name == context.cluster)?.cluster?.server?;
    (name.starts_with("coracle-") && server.starts_with("https://127.")).then(|| file.into())
}

fn wants_one(command: &Command, arguments: &[OsString], names_a_store: bool) -> bool {
    let has = |flag: &str| arguments.iter().any(|argument| argument.to_string_lossy().starts_with(flag));
    let has_flag = command.get_arguments().any(|flag| {
        flag.get_long() == Some("kubeconfig") && flag.get_env().is_some_and(|name| name == SERVER_VARIABLE)
    });

    // A recovery of the cluster starts a server, which writes the file. Before an import, the variable names the old cluster.
    let is_for_local_server = match command.get_name() {
        "recover" => names_a_store && !has("-n") && !has("--namespace"),
        name => name == "import",
    };
    has_flag && !has("--kubeconfig") && !is_for_local_server
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;

    #[test]
    fn no_command_writes_the_users_file_or_overrides_a_flag() {
        let cli = crate::Cli::command();
        let wants = |line: &str| {
            let arguments: Vec<OsString> = line.split(' ').map(Into::into).collect();
            wants_one(cli.find_subcommand(&arguments[0]).expect("a command"), &arguments, line.ends_with(".key"))
        };
        assert_eq!(["status", "volume ls", "snapshot ls", "recover -n shop", "recover"].map(wants), [true; 5]);
        assert_eq!(
            ["status --kubeconfig=a", "server", "recover recovery.key", "import", "scheduler"].map(wants),
            [false; 5]
        );
    }
}
