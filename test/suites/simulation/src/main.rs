//! Plays faults and users' stories against real servers in virtual time, so that a seed always gives the same run.
//!
//! [`campaign`] starts this program again for each seed. That process makes a [`sandbox`] and becomes the simulated kernel.
//! Under it, the [`director`] follows the seed's [`plan`]: it starts the `coracle` binary and the [`node`]s, causes the
//! [`faults`], lets the [`administrator`] act, and applies the [`rules`]. Start reading at [`director::play`].

mod administrator;
mod api;
mod campaign;
mod clients;
mod cluster;
mod coverage;
mod director;
mod disks;
mod doubts;
mod faults;
mod history;
mod host;
mod kinds;
mod ledger;
mod ledger_writer;
mod node;
mod paths;
mod plan;
mod planted;
mod random;
mod rules;
mod sandbox;
mod stories;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Parser, Subcommand};

use crate::planted::PlantedBug;

#[derive(Parser)]
struct Arguments {
    #[command(subcommand)]
    role: Role,
}

#[derive(Subcommand)]
enum Role {
    Campaign(campaign::CampaignOptions),
    Kernel {
        seed: u64,
        #[arg(long)]
        bug: Option<PlantedBug>,
        trace: Option<PathBuf>,
    },
    Director {
        seed: u64,
        #[arg(long)]
        bug: Option<PlantedBug>,
    },
    Node {
        number: u8,
        servers: Vec<u8>,
    },
}

fn main() -> ExitCode {
    let outcome = match Arguments::parse().role {
        Role::Campaign(options) => campaign::run(&options),
        Role::Kernel { seed, bug, trace } => sandbox::run(seed, bug, trace.as_deref()),
        Role::Director { seed, bug } => director::run(seed, bug),
        Role::Node { number, servers } => block_on(node::run(number, &servers)),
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
