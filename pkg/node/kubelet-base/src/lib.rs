//! The parts that the kubelet shares with its volumes, devices and images: accessors of pods, resources, watched objects,
//! checkpoints and Events. The flags use its settings.
//!
//! It must not know the kubelet's workers and loops. Start reading at [`pod`].

pub mod backoff;
pub mod budget;
pub mod checkpoint;
pub mod cpu_set;
pub mod events;
pub mod expansion;
pub mod failures;
pub mod fields;
pub mod machine;
pub mod names;
pub mod objects;
pub mod pod;
pub mod quantities;
pub mod reasons;
pub mod reservations;
pub mod resources;
pub mod restores;
pub mod settings;
pub mod sysctls;
pub mod thresholds;
pub mod turns;
