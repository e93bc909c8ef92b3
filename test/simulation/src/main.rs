//! Plays faults and users' stories against three real servers in virtual time, so that a seed always gives the same run.
//!
//! [`campaign`] starts this program again for each seed. That process makes a [`sandbox`] and becomes the simulated kernel.
//! Under it, the [`director`] starts the `coracle` binary and the [`node`]s, causes the [`faults`], and applies the
//! [`rules`]. Start reading at [`director::play`].

mod api;
mod campaign;
mod clients;
mod cluster;
mod director;
mod faults;
mod history;
mod node;
mod random;
mod rules;
mod sandbox;
mod stories;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Parser, Subcommand};

#[derive(Parser)]
struct Arguments {
    #[command(subcommand)]
    role: Role,
}

#[derive(Subcommand)]
enum Role {
    Campaign(campaign::CampaignOptions),
    Kernel { seed: u64, trace: Option<PathBuf> },
    Director { seed: u64 },
    Node { number: u8 },
}

fn main() -> ExitCode {
    let outcome = match Arguments::parse().role {
        Role::Campaign(options) => campaign::run(&options),
        Role::Kernel { seed, trace } => sandbox::run(seed, trace.as_deref()),
        Role::Director { seed } => director::run(seed),
        Role::Node { number } => block_on(node::run(number)),
    };

    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn block_on(main: impl Future<Output = anyhow::Result<()>>) -> anyhow::Result<()> {
    pki::tls::install_provider();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    tokio::task::LocalSet::new().block_on(&runtime, main)
}
