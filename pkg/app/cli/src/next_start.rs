//! Finds the mistakes in settings and files that would stop the next start. It calls the functions of a start, and changes nothing.

use std::ffi::OsString;
use std::path::Path;

use anyhow::{anyhow, bail};
use clap::Parser as _;
use clap::error::ErrorKind;
use config::invocation::ServiceInvocation;
use config::{Cli, Command, config_file, files, unit};
use futures::future::LocalBoxFuture;

/// Checks in another process, which has the variables and the directory of the service.
pub fn check(invocation: &ServiceInvocation) -> anyhow::Result<()> {
    invocation.check_with("/proc/self/exe".as_ref(), &["check-start"])
}

/// Whether the check has failed only because this user may not read a file that root can.
pub fn needs_root(problem: &anyhow::Error) -> bool {
    !rustix::process::geteuid().is_root() && format!("{problem:#}").contains("Permission denied")
}

/// `coracle check-start`: checks a role with its flags, or else this machine's service.
pub fn run(command: Vec<OsString>) -> LocalBoxFuture<'static, anyhow::Result<()>> {
    Box::pin(async move {
        if command.is_empty() {
            return check_service();
        }

        let (node, data_dir) = match parse(&command)? {
            Command::Server(options) => {
                let options = options.with_implied();
                server::check_settings(&options).await?;
                ((!options.disable_agent).then_some(options.node), options.common.data_dir)
            }
            Command::Agent(options) => {
                options.token.read()?;
                (Some(options.node), options.common.data_dir)
            }
            _ => bail!("give server or agent, and then its flags"),
        };

        host::k3s_directory::refuse(&data_dir)?;
        if let Some(node) = node {
            agent::node_settings::read(&node, &data_dir)?;
        }
        Ok(())
    })
}

/// `coracle check-settings`: checks a configuration file for `coracle cluster`.
pub fn run_for_file(role: &str, file: &Path) -> LocalBoxFuture<'static, anyhow::Result<()>> {
    run(vec![role.into(), "--config".into(), file.into()])
}

fn check_service() -> anyhow::Result<()> {
    match unit::invocations(&files::local, ServiceInvocation::running) {
        Ok(invocations) => invocations.iter().try_for_each(check),
        // systemd understands more forms than Coracle does.
        Err(error) => {
            eprintln!("The settings are not checked: {error:#}");
            Ok(())
        }
    }
}

pub(crate) fn parse(command: &[OsString]) -> anyhow::Result<Command> {
    let with = |more: &[OsString]| {
        let expanded = config_file::expand([&["coracle".into()], command, more].concat())?;
        anyhow::Ok(Cli::try_parse_from(expanded.arguments))
    };
    let parsed = match with(&[])? {
        // A machine learns its server when it joins.
        Err(error) if error.kind() == ErrorKind::MissingRequiredArgument => with(&["--server=https://server".into()])?,
        parsed => parsed,
    };

    parsed.map(|cli| cli.command).map_err(|error| {
        anyhow!("{}", error.to_string().trim_start_matches("error: ").split("\n\n").next().unwrap_or_default())
    })
}
