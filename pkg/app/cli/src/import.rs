//! `coracle import`: prints the plan, and shows the progress of its steps.

use std::cell::Cell;
use std::io::IsTerminal as _;
use std::path::Path;
use std::time::{Duration, Instant};

use ::import::{
    ClusterApi, ImportError, ImportOptions, ImportPlan, ImportProgress, Inventory, K3sFiles, Reporter,
    kubelet_directory, workloads,
};
use anyhow::Context as _;
use client::ObjectKey;
use config::import::{ImportArguments, ImportCommand, ImportFilesOptions};
use futures::future::LocalBoxFuture;
use indicatif::{HumanBytes, ProgressBar};

use crate::output::print_table;

/// The time between two lines of progress, if the output is no terminal.
const LINE_INTERVAL: Duration = Duration::from_secs(10);
const TICK: Duration = Duration::from_millis(200);

pub fn run(arguments: ImportArguments) -> LocalBoxFuture<'static, anyhow::Result<()>> {
    Box::pin(async move {
        let display = ProgressDisplay::new();
        let report = |progress| display.show(progress);
        let connect = async || ClusterApi::connect(&arguments.kubeconfig).await.context("--kubeconfig");
        match &arguments.command {
            Some(ImportCommand::Files(options)) => return Ok(take_files(options, &report)?),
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
            print_plan(&ImportPlan::for_same_machines(&inventory)?);
            println!("\nWrote the old cluster's objects to {}. The file holds all its Secrets.", file.display());
            return Ok(());
        }
        let new = connect().await?;
        let options = options(&arguments);
        let mut plan = ImportPlan::new(&inventory, &new, &options).await?;
        plan.check(&new).await?;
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

fn take_files(options: &ImportFilesOptions, report: Reporter<'_>) -> Result<(), ImportError> {
    if options.back {
        return kubelet_directory::give_back(&options.root, report);
    }

    K3sFiles::read(&options.root, &options.config_dir, &options.data_dir)?.write(report)?;
    kubelet_directory::set_aside(&options.root, report)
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
                format!("{claim}: copying, {} of about {}", HumanBytes(done), HumanBytes(total.max(done)))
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
