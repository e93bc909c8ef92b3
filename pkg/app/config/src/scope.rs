//! The scope of a server's flag: one machine, or the whole cluster. Each flag names it with `add = …`.

use cluster_settings::{SettingEffect, SettingRules};

/// [`SettingRules`] explains the properties.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClusterScope(pub SettingRules);

#[derive(Clone, Copy, Debug)]
pub(crate) struct MachineScope;

impl clap::builder::ArgExt for ClusterScope {}
impl clap::builder::ArgExt for MachineScope {}

pub(crate) const MACHINE: MachineScope = MachineScope;
/// Servers restart for a new value.
pub(crate) const CLUSTER: ClusterScope = ClusterScope(SettingRules::of(SettingEffect::Restart));
/// Only the backups and the elected loops may read such a flag, because only they start again.
pub(crate) const CLUSTER_LOOPS: ClusterScope = ClusterScope(SettingRules::of(SettingEffect::Loops));
/// The Ingress controller and the virtual IPs may read it too.
pub(crate) const CLUSTER_GATEWAY: ClusterScope = ClusterScope(SettingRules::of(SettingEffect::Gateway));
pub(crate) const CLUSTER_BUCKET: ClusterScope =
    ClusterScope(SettingRules { is_of_bucket: true, ..CLUSTER_LOOPS.spreading().0 });
pub(crate) const CLUSTER_RANGE: ClusterScope =
    ClusterScope(SettingRules { is_range: true, ..CLUSTER.spreading().for_agents().0 });

impl ClusterScope {
    pub const fn spreading(self) -> Self {
        Self(SettingRules { spreads: true, ..self.0 })
    }

    pub const fn secret(self) -> Self {
        Self(SettingRules { is_secret: true, ..self.0 })
    }

    pub const fn file(self) -> Self {
        Self(SettingRules { is_file: true, ..self.0 })
    }

    pub const fn adding_up(self) -> Self {
        Self(SettingRules { adds_up: true, ..self.0 })
    }

    pub const fn for_agents(self) -> Self {
        Self(SettingRules { is_for_agents: true, ..self.0 })
    }

    pub const fn except(self, local_items: &'static [&'static str]) -> Self {
        Self(SettingRules { local_items, ..self.0 })
    }
}
