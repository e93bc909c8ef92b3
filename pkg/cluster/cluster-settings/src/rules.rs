//! The properties of a setting. Each flag states them where it is declared.

use std::collections::BTreeMap;

use crate::error::Refusal;
use crate::value::SettingValue;

/// The part of a server that starts again for a new value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SettingEffect {
    /// The backups, the scheduler and the controllers.
    Loops,
    /// The gateway and the virtual addresses, too.
    Gateway,
    /// The whole process. Containers keep running.
    Restart,
}

#[derive(Clone, Copy, Debug)]
pub struct SettingRules {
    pub effect: SettingEffect,
    /// If a server joins or is upgraded with a value, the servers without one take it. That must weaken no protection.
    pub spreads: bool,
    pub is_secret: bool,
    /// The value names a file, whose contents are the setting.
    pub is_file: bool,
    /// The lists of all servers count.
    pub adds_up: bool,
    /// It makes sense only with the other settings of the same bucket.
    pub is_of_bucket: bool,
    /// Objects have addresses from this range, so it can only get a second family.
    pub is_range: bool,
    /// Agents read it when they start.
    pub is_for_agents: bool,
    /// Items of the list that, in a file, concern only its machine.
    pub local_items: &'static [&'static str],
}

impl SettingRules {
    pub const fn of(effect: SettingEffect) -> Self {
        Self {
            effect,
            spreads: false,
            is_secret: false,
            is_file: false,
            adds_up: false,
            is_of_bucket: false,
            is_range: false,
            is_for_agents: false,
            local_items: &[],
        }
    }
}

/// All settings of the cluster that this version knows, by key.
#[derive(Default)]
pub struct RuleBook {
    pub rules: BTreeMap<String, SettingRules>,
    pub defaults: BTreeMap<String, SettingValue>,
    /// Keys that need a restart, and that other machines feel as soon as one server starts with them.
    pub reaching_others: &'static [&'static str],
}

impl RuleBook {
    pub fn has(&self, key: &str, property: fn(&SettingRules) -> bool) -> bool {
        self.rules.get(key).is_some_and(property)
    }

    /// A key of a later version may be a secret.
    pub fn is_public(&self, key: &str) -> bool {
        self.has(key, |rules| !rules.is_secret)
    }

    /// A missing value equals the default.
    pub fn are_equal(&self, key: &str, left: Option<&SettingValue>, right: Option<&SettingValue>) -> bool {
        let default = self.defaults.get(key);
        left.or(default) == right.or(default)
    }

    /// Whether a running cluster can go from one value to the other.
    pub(crate) fn allows(&self, key: &str, old: Option<&SettingValue>, new: Option<&SettingValue>) -> bool {
        let text = |value: Option<&SettingValue>| value.or(self.defaults.get(key)).map(SettingValue::joined);
        let (Some(old), Some(new)) = (text(old), text(new)) else { return true };
        !self.has(key, |rules| rules.is_range) || format!("{new},").starts_with(&format!("{old},"))
    }

    pub(crate) fn check_range(
        &self,
        key: &str,
        old: Option<&SettingValue>,
        new: Option<&SettingValue>,
    ) -> Result<(), Refusal> {
        if self.allows(key, old, new) {
            return Ok(());
        }
        Err(Refusal::Range { key: key.to_owned(), used: self.describe(key, old) })
    }

    /// The value for people. It shows no secret.
    pub fn describe(&self, key: &str, value: Option<&SettingValue>) -> String {
        match value.or(self.defaults.get(key)) {
            None => "none".to_owned(),
            Some(_) if !self.is_public(key) => "a secret".to_owned(),
            Some(value) if self.has(key, |rules| rules.is_file) => format!("a file ({})", value.short_hash()),
            Some(value) => value.joined(),
        }
    }
}
