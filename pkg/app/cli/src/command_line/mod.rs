//! Parses the command line, with help, suggestions and completion for people.

mod candidates;
pub mod completion;
mod help;
mod overview;
mod suggestions;

use std::ffi::OsString;

use clap::{CommandFactory as _, FromArgMatches as _};
use config::Cli;
use config::store::StoreOutputFormat;
use serde_json::json;

/// Exits for `--help` and for wrong flags.
pub fn parse(arguments: &[OsString], version: &'static str) -> Cli {
    let parsed = for_people(arguments).version(version).try_get_matches_from(arguments);
    let mut matches = parsed.unwrap_or_else(|error| suggestions::improve(error, arguments).exit());
    Cli::from_arg_matches_mut(&mut matches).unwrap_or_else(|error| error.format(&mut Cli::command()).exit())
}

fn for_people(arguments: &[OsString]) -> clap::Command {
    let cli = help::improve(Cli::command());
    if arguments.get(1).is_some_and(|first| first == "help") { cli } else { overview::with_overview(cli) }
}

/// `build` is the version with the commit.
pub fn print_version(build: &str, output: StoreOutputFormat) {
    match output {
        StoreOutputFormat::Table => println!("coracle {build}"),
        StoreOutputFormat::Json => {
            let kubernetes = component_base::version::KUBERNETES;
            println!("{:#}", json!({ "version": env!("CARGO_PKG_VERSION"), "build": build, "kubernetes": kubernetes }));
        }
    }
}
