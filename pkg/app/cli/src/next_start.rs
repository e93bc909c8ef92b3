//! Finds the mistakes in settings and files that would stop the next start. [`agent::start_check`] has the rules.

use std::ffi::OsString;
use std::path::Path;

use agent::start_check::CheckOccasion;
use anyhow::{anyhow, bail};
use clap::Parser as _;
use clap::error::ErrorKind;
use config::effective::EffectiveSettings;
use config::invocation::{BEFORE_INSTALLATION, ServiceInvocation};
use config::{Cli, Command, config_file, files, unit};
use futures::future::LocalBoxFuture;

use crate::output;

/// Checks in another process, which has the variables and the directory of the service. Returns the warnings.
pub fn check(invocation: &ServiceInvocation) -> anyhow::Result<Vec<String>> {
    invocation.check_with("/proc/self/exe".as_ref(), &["check-start"])
}

/// The Debian package has a service for each role. Until one is enabled, the agent's counts only if the settings name a server.
pub fn check_all(invocations: &[ServiceInvocation]) -> anyhow::Result<Vec<String>> {
    let has_url = |settings: EffectiveSettings| settings.values.get("server").is_some_and(|url| !url.texts.is_empty());
    let counts = |one: &&ServiceInvocation| {
        invocations.len() == 1
            || one.arguments[0] == "server"
            || EffectiveSettings::of(one, &files::local).is_ok_and(has_url)
    };
    Ok(invocations.iter().filter(counts).map(check).collect::<anyhow::Result<Vec<_>>>()?.concat())
}

pub fn print_warnings(warnings: &[String]) {
    for warning in warnings {
        output::to_stderr(format_args!("warning: {}\n", output::printable(warning)));
    }
}

/// `coracle check-start`: checks a role with its flags, or else this machine's service.
pub fn run(command: Vec<OsString>) -> LocalBoxFuture<'static, anyhow::Result<()>> {
    Box::pin(async move {
        let warnings = match std::env::var_os(BEFORE_INSTALLATION) {
            _ if command.is_empty() => check_service()?,
            Some(_) => check_here(&command, CheckOccasion::Installation).await?,
            None => check_here(&command, CheckOccasion::NextStart).await?,
        };
        print_warnings(&warnings);
        Ok(())
    })
}

/// `coracle check-settings`: checks a configuration file for `coracle cluster`.
pub fn run_for_file(role: &str, file: &Path) -> LocalBoxFuture<'static, anyhow::Result<()>> {
    let command = [role.into(), "--config".into(), file.into()];
    Box::pin(async move { check_here(&command, CheckOccasion::Preparation).await.map(|found| print_warnings(&found)) })
}

/// Checks a role with its flags in this process. Returns the warnings.
pub async fn check_here(command: &[OsString], occasion: CheckOccasion) -> anyhow::Result<Vec<String>> {
    match parse(command, occasion)? {
        Command::Server(options) => server::check_ahead(options, occasion).await,
        Command::Agent(options) => agent::check_ahead(options, occasion).await,
        _ => bail!("give server or agent, and then its flags"),
    }
}

fn check_service() -> anyhow::Result<Vec<String>> {
    match unit::invocations(&files::local, ServiceInvocation::running) {
        Ok(invocations) => check_all(&invocations),
        // systemd understands more forms than Coracle does.
        Err(error) => {
            eprintln!("The settings are not checked: {error:#}");
            Ok(Vec::new())
        }
    }
}

pub(crate) fn parse(command: &[OsString], occasion: CheckOccasion) -> anyhow::Result<Command> {
    let with = |more: &[OsString]| {
        let expanded = config_file::expand([&["coracle".into()], command, more].concat())?;
        anyhow::Ok(Cli::try_parse_from(expanded.arguments))
    };
    let parsed = match with(&[])? {
        // A machine learns its server when it joins.
        Err(error) if error.kind() == ErrorKind::MissingRequiredArgument && occasion == CheckOccasion::Preparation => {
            with(&["--server=https://server".into()])?
        }
        parsed => parsed,
    };

    parsed.map(|cli| cli.command).map_err(|error| {
        anyhow!("{}", error.to_string().trim_start_matches("error: ").split("\n\n").next().unwrap_or_default())
    })
}
