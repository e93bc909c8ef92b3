//! Tells a `--snapshot-retention` that the user has set from the default, even if both are equal.

use clap::parser::ValueSource;
use clap::{ArgMatches, Args, Command, Error, FromArgMatches};

/// It has no flag of its own. Its field must come before that of the flag, which takes its value out of the matches.
#[derive(Clone, Debug)]
pub struct RetentionOrigin {
    pub is_given: bool,
}

impl FromArgMatches for RetentionOrigin {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, Error> {
        Ok(Self { is_given: matches.value_source("snapshot_retention") != Some(ValueSource::DefaultValue) })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

impl Args for RetentionOrigin {
    fn augment_args(command: Command) -> Command {
        command
    }

    fn augment_args_for_update(command: Command) -> Command {
        command
    }
}
