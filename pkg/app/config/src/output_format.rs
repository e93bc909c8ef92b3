//! The values of `--output`.

use clap::ValueEnum;

/// Output formats.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum StoreOutputFormat {
    /// For people
    #[default]
    Table,
    /// For programs
    Json,
}
