//! `coracle import`: prints the plan, and shows the progress of its steps.

use std::cell::Cell;
use std::io::IsTerminal as _;
use std::path::Path;
use std::time::{Duration, Instant};

use ::import::{
    ClusterApi, ImportError, ImportOptions, ImportPlan, ImportProblem, ImportProgress, Inventory, K3sFiles, Reporter,
    kubelet_directory, workloads,
};
use agent::start_check::CheckOccasion;
use anyhow::Context as _;
use bytesize::ByteSize;
use client::ObjectKey;
use config::from_k3s::moved::{self, MovedSettings, NewMachine};
use config::from_k3s::old_nodes::{LostSetting, NewCluster, lost_settings};
use config::import::{ImportArguments, ImportCommand, ImportFilesOptions};
use config::joining::AdminOptions;
use futures::future::LocalBoxFuture;
use indicatif::ProgressBar;

use crate::local_server::LocalServer;
use crate::local_service::LocalService;
use crate::output::{print_table, printable};
use crate::{next_start, shared_settings};

/// The time between two lines of progress, if the output is no terminal.
const LINE_INTERVAL: Duration = Duration::from_secs(10);
const TICK: Duration = Duration::from_millis(200);

pub fn run(arguments: ImportArguments) -> LocalBoxFuture<'static, anyhow::Result<()>> {
    Box::pin(async move {
        let display = ProgressDisplay::new();
        let report = |progress| display.show(progress);
        let connect = async || ClusterApi::connect(&arguments.kubeconfig).await.context("--kubeconfig");
        match &arguments.command {
            Some(ImportCommand::Files(options)) => return take_files(options, &report).await,
            Some(ImportCommand::Start) => return Ok(workloads::start(&connect().await?, &report).await?),
            Some(ImportCommand::Stop) => return Ok(workloads::stop(&connect().await?, &report).await?),
            None => {}
        }
        let old = match &arguments.from {
            Some(kubeconfig) => Some(ClusterApi::connect(kubeconfig).await.context("--from")?),
            None => None,
        };
        let inventory = match (&old, &arguments.from_file) {
            (Some(old), _) => Inventory::read(old).await?,
            (None, file) => read_file(file.as_deref().context("give --from or --from-file")?)?,
        };
        if let Some(file) = &arguments.save {
            crate::create_private(file, &serde_json::to_string(&inventory)?)?;
            let mut plan = ImportPlan::for_same_machines(&inventory)?;
            add_lost_settings(&mut plan, &inventory, None);
            print_plan(&plan);
            println!("\nWrote the old cluster's objects to {}. The file holds all its Secrets.", file.display());
            return Ok(());
        }
        let new = connect().await?;
        let options = options(&arguments);
        let mut plan = ImportPlan::new(&inventory, &new, &options).await?;
        plan.check(&new).await?;
        compare_settings(&mut plan, &inventory, &new, &arguments.kubeconfig).await?;
        print_plan(&plan);
        if !arguments.apply {
            println!("\nNothing has changed. Add --apply to carry this out.");
            return Ok(());
        }
        println!();
        if let Some(old) = &old {
            plan.rehearse(old, &new, &report).await.context("the import has not begun, and has stopped nothing")?;
        }
        let outcome = carry_out(plan, old.as_ref(), &new, &options, &report).await;
        drop(display);
        if let (Err(_), Some(from)) = (&outcome, &arguments.from) {
            let command = format!("coracle import start --kubeconfig {}", from.display());
            eprintln!("The old cluster's workloads may be stopped. `{command}` starts them again.");
        }
        match outcome {
            Err(ImportError::Incomplete(failures)) => {
                anyhow::bail!("the import is incomplete; mend these and repeat it:\n  {}", failures.join("\n  "))
            }
            Err(error @ ImportError::Outdated(_)) => return Err(error.into()),
            outcome => outcome.context("the import has ended early; repeat it")?,
        }
        match arguments.data_only {
            true => println!("Now apply your manifests to the new cluster."),
            false => println!("`coracle import start` starts the imported workloads in the new cluster."),
        }
        Ok(())
    })
}

async fn take_files(options: &ImportFilesOptions, report: Reporter<'_>) -> anyhow::Result<()> {
    if options.back {
        return Ok(kubelet_directory::give_back(&options.root, report)?);
    }

    let machine = NewMachine {
        is_the_old_one: options.root.canonicalize().is_ok_and(|root| root == Path::new("/")),
        has_address: &host::interfaces::own_address_test().await,
        has_interface: &host::interfaces::has_address,
    };
    let MovedSettings { mut files, left_out, is_agent, old_data } =
        MovedSettings::read(&options.root, &std::path::absolute(&options.config_dir)?, &machine)?;
    // The check needs this file, though a start does without.
    let config = options.config_dir.join(moved::CONFIG);
    if !config.exists() && !files.iter().any(|(name, _)| name == moved::CONFIG) {
        files.insert(0, (moved::CONFIG.into(), Vec::new()));
    }

    let settings = files.into_iter().map(|(name, bytes)| (options.config_dir.join(name), bytes));
    K3sFiles::new(settings.collect(), &old_data, &options.data_dir)?.write(report)?;
    if !left_out.is_empty() {
        let lines = String::from_iter(left_out.iter().map(|line| format!("\n  {}", printable(line))));
        report(ImportProgress::Done(format!("Not carried over:{lines}")));
    }
    kubelet_directory::set_aside(&options.root, report)?;

    // A refused value stays in its file. It may be a protection, which only the user may drop.
    let role = if is_agent { "agent" } else { "server" };
    let command = [role.into(), "--config".into(), config.into(), "--data-dir".into(), options.data_dir.clone().into()];
    match next_start::check_here(&command, CheckOccasion::Preparation).await {
        Ok(warnings) => next_start::print_warnings(&warnings),
        Err(problem) => {
            eprintln!("warning: correct this before you install, or the {role} does not start: {problem:#}")
        }
    }
    Ok(())
}

/// Adds the settings of k3s that the `new` cluster lacks to the plan's problems. `kubeconfig` is that cluster's.
async fn compare_settings(
    plan: &mut ImportPlan,
    old: &Inventory,
    new: &ClusterApi,
    kubeconfig: &Path,
) -> anyhow::Result<()> {
    let admin = AdminOptions { config: None, kubeconfig: kubeconfig.to_owned() };
    let shared = shared_settings::report(&admin).await.context("the settings of the new cluster")?;
    let local = LocalServer::of(&admin).and_then(|server| LocalService::of(server.invocation).ok());
    let nodes = new.list("/api/v1/nodes").await?;

    let new = NewCluster { shared: &shared, local: local.as_ref().map(|service| &service.settings), nodes: &nodes };
    add_lost_settings(plan, old, Some(&new));
    Ok(())
}

fn add_lost_settings(plan: &mut ImportPlan, old: &Inventory, new: Option<&NewCluster<'_>>) {
    let lost = lost_settings(old.of("nodes"), old.get("services", "kube-system", "traefik"), new);
    plan.problems.extend(lost.into_iter().map(|(LostSetting { problem, remedy }, nodes)| {
        let kind = if nodes.len() == 1 { "Node" } else { "Nodes" };
        let subject = format!("{kind} {}", Vec::from_iter(nodes).join(", "));
        ImportProblem { subject, problem: printable(&problem), remedy }
    }));
}

async fn carry_out(
    mut plan: ImportPlan,
    old: Option<&ClusterApi>,
    new: &ClusterApi,
    options: &ImportOptions,
    report: Reporter<'_>,
) -> Result<(), ImportError> {
    if let Some(old) = old {
        workloads::stop(old, report).await?;
        // The workloads may have changed objects until they ended.
        plan = ImportPlan::new(&Inventory::read(old).await?, new, options).await?;
    }
    plan.apply(old.unwrap_or(new), new, report).await
}

fn read_file(file: &Path) -> anyhow::Result<Inventory> {
    let read = || anyhow::Ok(Inventory::from_json(&std::fs::read(file)?)?);
    read().with_context(|| format!("--from-file {}", file.display()))
}

fn options(arguments: &ImportArguments) -> ImportOptions {
    ImportOptions {
        is_data_only: arguments.data_only,
        is_same_machine: arguments.from_file.is_some(),
        keeps_existing: arguments.keep_existing,
        nodes: arguments.node.clone(),
        skipped: arguments.skip_data.iter().map(|(namespace, name)| ObjectKey::new(namespace, name)).collect(),
        helper_image: arguments.helper_image.clone(),
    }
}

fn print_plan(plan: &ImportPlan) {
    let counts: Vec<_> = plan.counts().iter().map(|(kind, count)| format!("{kind} {count}")).collect();
    println!("Objects: {}", counts.join(", "));
    for (title, names) in [
        ("The new cluster keeps its own versions of these, which differ", &plan.different),
        ("The old cluster has changed these since an earlier import, so --apply needs --keep-existing", &plan.outdated),
        ("These stop in the old cluster", &plan.to_stop),
    ] {
        if !names.is_empty() {
            println!("\n{title}:\n  {}", names.join("\n  "));
        }
    }
    if !plan.copies.is_empty() {
        println!("\nPods of the image {} copy these volumes, unless an earlier copy is current:", plan.helper_image);
        let rows = plan.copies.iter().map(|copy| {
            [format!("  {}", copy.claim), format!("{}:{}", copy.old_node, copy.directory), copy.new_node.clone()]
        });
        print_table(["  CLAIM", "FROM", "TO"], rows);
    }
    if !plan.problems.is_empty() {
        println!("\nThese will not work as before:");
    }
    for problem in &plan.problems {
        println!("  {}: {}.\n    Remedy: {}.", problem.subject, problem.problem, problem.remedy);
    }
}

/// One line that changes on a terminal, and a new line now and then elsewhere.
struct ProgressDisplay {
    bar: Option<ProgressBar>,
    shown: Cell<Instant>,
}

impl ProgressDisplay {
    fn new() -> Self {
        Self { bar: std::io::stderr().is_terminal().then(ProgressBar::new_spinner), shown: Cell::new(Instant::now()) }
    }

    fn show(&self, progress: ImportProgress) {
        let text = match progress {
            ImportProgress::Done(text) => {
                self.bar.iter().for_each(ProgressBar::disable_steady_tick);
                self.bar.iter().for_each(|bar| bar.set_message(""));
                return self.bar.as_ref().map_or_else(|| println!("{text}"), |bar| bar.suspend(|| println!("{text}")));
            }
            ImportProgress::Activity(text) => text,
            ImportProgress::Copying { claim, done, total } => {
                format!("{claim}: copying, {} of about {}", ByteSize(done), ByteSize(total.max(done)))
            }
        };
        match &self.bar {
            Some(bar) => {
                if bar.message().is_empty() {
                    bar.enable_steady_tick(TICK);
                }
                bar.set_message(text);
            }
            None if self.shown.get().elapsed() >= LINE_INTERVAL => {
                self.shown.set(Instant::now());
                eprintln!("{text}");
            }
            None => {}
        }
    }
}

impl Drop for ProgressDisplay {
    fn drop(&mut self) {
        self.bar.iter().for_each(ProgressBar::finish_and_clear);
    }
}
