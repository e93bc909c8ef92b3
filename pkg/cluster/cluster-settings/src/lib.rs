//! The settings that all servers of a cluster share: their record in the store, and the plan of each change.
//!
//! It must not know single flags, the store or HTTP. Start reading at [`SettingsRecord`], then [`plan`].

mod error;
mod local_unset;
mod messages;
pub mod plan;
mod record;
mod rules;
mod saved;
mod value;

pub use error::{Refusal, SettingsError};
pub use local_unset::LocalUnset;
pub use messages::{Difference, ServerSettingsReport, SettingRow, SettingsChange, SettingsReport};
pub use record::SettingsRecord;
pub use rules::{RuleBook, SettingEffect, SettingRules};
pub use saved::SavedSettings;
pub use value::{SettingValue, SettingValues, mixed, remove_unused_copies};

/// The record's key in the store. The store encrypts it like a Secret, but no resource of the API leads to it, so
/// neither a pod nor a reader of all Secrets gets it.
pub const STORE_KEY: &str = "/coracle/private/settings";
