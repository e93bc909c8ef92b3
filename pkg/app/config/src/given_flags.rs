//! The texts of the flags that the user has given, so that the options can be parsed again with the cluster's settings.

use std::collections::BTreeMap;
use std::ffi::OsString;

use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Args, Command, Error, FromArgMatches};

/// A hidden flag that names a switch which was given as `false`. Unlike a missing one, that overrules other servers.
pub(crate) const SWITCHED_OFF: &str = "switched-off";

/// Its field must come before those of the flags, which take their values out of the matches.
#[derive(Clone, Default)]
pub(crate) struct GivenFlags(BTreeMap<String, (ValueSource, Vec<OsString>)>);

impl GivenFlags {
    pub fn texts(&self, id: &str) -> &[OsString] {
        self.0.get(id).map_or(&[], |(_, texts)| texts)
    }

    pub fn is_from_variable(&self, id: &str) -> bool {
        matches!(self.0.get(id), Some((ValueSource::EnvVariable, _)))
    }
}

impl std::fmt::Debug for GivenFlags {
    /// Omits the values, which may be secret.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("GivenFlags")
    }
}

impl FromArgMatches for GivenFlags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, Error> {
        let mut given = BTreeMap::new();
        for id in matches.ids().map(clap::Id::as_str) {
            if let (Some(source), Some(texts)) = (matches.value_source(id), matches.get_raw(id))
                && source != ValueSource::DefaultValue
            {
                given.insert(id.to_owned(), (source, texts.map(OsString::from).collect()));
            }
        }
        Ok(Self(given))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

impl Args for GivenFlags {
    fn augment_args(command: Command) -> Command {
        command.arg(Arg::new(SWITCHED_OFF).long(SWITCHED_OFF).action(ArgAction::Append).hide(true))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}
