//! The `coracle` binary: it parses the command line, starts the command and stops the runtime.
//!
//! Start reading at [`server`]. [`config`] has every flag, [`cli`] every command except `server` and `agent`.

use std::pin::Pin;
use std::process::ExitCode;

use agent::permits;
use cli::availability::{self, OutagePredicted};
use cli::{
    check_config, cluster, command_line, dev, image, import, installed_programs, keys, kubeconfig, loops, machine,
    next_start, output, recover, reset, settings, snapshot_command, status, store, token, volume_command,
};
use config::config_file::ExpandedCommandLine;
use config::joining::ServerAction;
use config::{Command, ServerOptions, config_file, log_filter};

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// By default, jemalloc keeps freed pages for ten seconds. After large objects, they were a third of the server's memory.
/// It also takes four arenas for each core, and huge pages where the kernel offers them. Together, these quadruple the memory
/// on sixteen cores. Each thread also caches freed blocks, of which the larger ones took half a megabyte.
// SAFETY: jemalloc declares this symbol as a pointer to a C string, for programs to define.
#[allow(unsafe_code)]
#[unsafe(export_name = "_rjem_malloc_conf")]
static ALLOCATOR_OPTIONS: &[u8; 56] = b"dirty_decay_ms:1000,narenas:2,thp:never,tcache_max:4096\0";

/// Only this crate knows the commit, so a new commit rebuilds no other.
const VERSION: &str = env!("CORACLE_VERSION");

/// A command at work. The body of an `async fn` is compiled anew in each crate that awaits it, so commands are boxed.
type Main<'a> = Pin<Box<dyn Future<Output = anyhow::Result<()>> + 'a>>;

fn main() -> ExitCode {
    component_base::logging::log_panics();
    if cni::is_invoked() {
        return cni::main();
    }
    let outcome = match envtest::StandIn::invoked() {
        Some(stand_in) => on_runtime("info", stand_in.run()),
        None if gateway::is_relay() => on_runtime("error", Box::pin(async { Ok(gateway::run_relay().await?) })),
        None => run(),
    };
    match outcome.and_then(|()| output::check()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) if error.is::<OutagePredicted>() => {
            output::to_stderr(format_args!("{error}\n"));
            ExitCode::from(OutagePredicted::EXIT_CODE)
        }
        Err(error) => {
            output::to_stderr(format_args!("error: {}\n", output::with_causes(&error)));
            // As for a wrong flag.
            let is_usage =
                error.downcast_ref::<config_file::ConfigProblems>().is_some_and(|problems| problems.is_usage);
            if is_usage { ExitCode::from(2) } else { ExitCode::FAILURE }
        }
    }
}

fn run() -> anyhow::Result<()> {
    command_line::completion::answer_shell();

    let ExpandedCommandLine { arguments, notes, names_a_store } = config_file::expand(envtest::setup::arguments())?;
    let command = command_line::parse(&arguments, VERSION).command;
    if !matches!(command, Command::Server(_) | Command::Agent(_)) {
        for note in &notes {
            output::to_stderr(format_args!("warning: {note}\n"));
        }
    }

    match command {
        Command::Server(ServerOptions { action: Some(ServerAction::Remove { admin, name, yes }), .. }) => {
            on_runtime("warn", machine::remove_server(&admin, &name, yes))
        }
        Command::Machine(command) => on_runtime("warn", machine::run(command)),
        Command::Kubeconfig(options) => on_runtime("error", kubeconfig::run(options)),
        Command::Status(options) => on_runtime("warn", status::run(&options)),
        Command::BugReport(options) => on_runtime("error", cli::bug_report::run(&options)),
        Command::Reconnect(options) => cli::reconnect::run(&options),
        Command::Availability(options) => on_runtime("warn", availability::run(&options)),
        Command::Server(options) if options.reset.cluster_reset => {
            on_runtime(&log_filter::or_default(&options.common.log_level), reset::run(&options))
        }
        Command::Server(options) => {
            on_runtime(&log_filter::or_default(&options.common.log_level), after_notes(&notes, server::run(options)))
        }
        Command::Agent(options) => {
            on_runtime(&log_filter::or_default(&options.common.log_level), after_notes(&notes, agent::run(options)))
        }
        Command::Dev(command) => on_runtime("warn", dev::run(command)),
        Command::DevProcess(process) => on_runtime("warn", dev_cluster::run_process(process)),
        Command::Envtest(options) => {
            output::to_stdout(format_args!("{}\n", envtest::setup::run(options)?));
            Ok(())
        }
        Command::Cluster(arguments) => on_runtime("error", cluster::run(arguments)),
        Command::CheckSettings { role, file } => on_runtime("error", next_start::run_for_file(&role, &file)),
        Command::CheckStart { command } => on_runtime("error", next_start::run(command)),
        Command::Image(arguments) => on_runtime("warn", image::run(arguments)),
        Command::Snapshot(arguments) => on_runtime("warn", snapshot_command::run(arguments)),
        Command::Volume(arguments) => on_runtime("error", volume_command::run(arguments)),
        Command::Backup(arguments) => on_runtime("error", cli::backups::run(arguments)),
        Command::Recover(options) => on_runtime("error", recover::run(options, names_a_store)),
        Command::Import(arguments) => on_runtime("error", import::run(arguments)),
        Command::VolumeWorker => Ok(volume_copy::worker::main()?),
        Command::Store(arguments) => on_runtime("warn", store::run(arguments.command)),
        Command::Token(arguments) => on_runtime("warn", token::run(arguments.command)),
        Command::Certificate(arguments) => on_runtime("warn", keys::certificate(arguments.command)),
        Command::SecretsEncrypt(arguments) => on_runtime("warn", keys::secrets(arguments.command)),
        Command::Scheduler(options) => on_runtime(&options.log_level.clone(), loops::scheduler(options)),
        Command::ControllerManager(options) => on_runtime(&options.run.log_level.clone(), loops::controllers(options)),
        Command::Installer(command) => cli::installation::run(command),
        Command::Guard { directory } => permits::guard(directory),
        Command::Kubectl(arguments) => installed_programs::kubectl(&arguments),
        Command::Crictl(arguments) => installed_programs::crictl(&arguments),
        Command::Ctr(arguments) => installed_programs::ctr(&arguments),
        Command::CheckConfig(options) => check_config::run(&options),
        Command::Settings(config::SettingsOptions { action: Some(action), .. }) => {
            on_runtime("error", cli::shared_settings::run(action))
        }
        Command::Settings(options) => settings::run(options),
        Command::Completion { shell } => command_line::completion::print_script(shell),
        Command::Version { output } => {
            command_line::print_version(VERSION, output);
            Ok(())
        }
        Command::Flags { k3s } => {
            output::to_stdout(format_args!(
                "{}",
                if k3s { config::k3s::manual::page() } else { config::manual::page() }
            ));
            Ok(())
        }
    }
}

/// Logs the notes about the configuration first, which needs the log of [`on_runtime`].
fn after_notes<'a>(notes: &'a [String], main: Main<'a>) -> Main<'a> {
    Box::pin(async move {
        notes.iter().for_each(|note| tracing::info!("{note}"));
        main.await
    })
}

/// Starts logging and the async runtime, and runs `main` on it.
fn on_runtime(log_level: &str, main: Main<'_>) -> anyhow::Result<()> {
    component_base::logging::init(&log_filter::expand(log_level))?;
    host::open_files::raise_limit();
    host::host_names::use_no_modules();
    pki::tls::install_provider();
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().thread_name("coracle").build()?;
    let outcome = runtime.block_on(main);
    // Nobody waits for the remaining tasks.
    runtime.shutdown_timeout(std::time::Duration::from_secs(1));
    outcome
}
