//! The eviction signals and thresholds, as in the kubelet's `evictionHard`.

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;
use std::str::FromStr;

use apimachinery::quantity::{Quantity, QuantityError, QuantityFormat};
use procfs::sys::kernel;
use procfs::{Current as _, LoadAverage, Meminfo};

use crate::machine::{FileSystem, file_system};

/// Why a text is not a list of thresholds.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ThresholdError {
    #[error("{0:?}: expected SIGNAL<AMOUNT such as nodefs.available<5%")]
    Form(String),
    #[error("unknown signal {0:?}; use one of {names}", names = SIGNALS.map(|row| row.1).join(", "))]
    Signal(String),
    #[error("{part}: {why}")]
    Amount { part: String, why: String },
    #[error("{0:?}: expected SIGNAL=VALUE such as memory.available=1m30s")]
    Pair(String),
    #[error("{0} is given twice")]
    Repeated(String),
}

/// A resource to watch, named like upstream's eviction signals.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum EvictionSignal {
    MemoryAvailable,
    NodefsAvailable,
    NodefsInodesFree,
    ImagefsAvailable,
    ImagefsInodesFree,
    PidAvailable,
}

/// (signal, its name, the resource that pods use, the condition of the node)
const SIGNALS: [(EvictionSignal, &str, &str, &str); 6] = [
    (EvictionSignal::MemoryAvailable, "memory.available", "memory", "MemoryPressure"),
    (EvictionSignal::NodefsAvailable, "nodefs.available", "ephemeral-storage", "DiskPressure"),
    (EvictionSignal::NodefsInodesFree, "nodefs.inodesFree", "inodes", "DiskPressure"),
    (EvictionSignal::ImagefsAvailable, "imagefs.available", "ephemeral-storage", "DiskPressure"),
    (EvictionSignal::ImagefsInodesFree, "imagefs.inodesFree", "inodes", "DiskPressure"),
    (EvictionSignal::PidAvailable, "pid.available", "pids", "PIDPressure"),
];

impl EvictionSignal {
    fn named(name: &str) -> Result<Self, ThresholdError> {
        SIGNALS.iter().find(|row| row.1 == name).map(|row| row.0).ok_or_else(|| ThresholdError::Signal(name.to_owned()))
    }

    pub fn name(self) -> &'static str {
        self.row().1
    }

    fn row(self) -> &'static (EvictionSignal, &'static str, &'static str, &'static str) {
        // The table is in the order of the variants, which a test checks.
        &SIGNALS[self as usize]
    }

    /// The resource as named in messages.
    pub fn resource(self) -> &'static str {
        self.row().2
    }

    /// The type of the node's condition.
    pub fn condition(self) -> &'static str {
        self.row().3
    }

    pub fn is_disk(self) -> bool {
        self.condition() == "DiskPressure"
    }

    pub fn counts_bytes(self) -> bool {
        matches!(self, Self::MemoryAvailable | Self::NodefsAvailable | Self::ImagefsAvailable)
    }
}

/// The minimum that must be available.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum ThresholdAmount {
    /// Bytes, inodes or processes.
    Count(u64),
    /// Relative to the capacity.
    Percent(f64),
}

impl ThresholdAmount {
    pub fn of(self, capacity: u64) -> u64 {
        match self {
            Self::Count(count) => count,
            // Upstream keeps the share in 32 bits. With the same rounding, a node has the same allocatable amounts.
            #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss, clippy::cast_precision_loss)]
            Self::Percent(percent) => (capacity as f64 * f64::from(percent as f32 / 100.0)) as u64,
        }
    }
}

/// Values by signal, written as `memory.available=1m30s,nodefs.available=2m`.
#[derive(Clone, Debug, PartialEq)]
pub struct PerSignal<T>(pub BTreeMap<EvictionSignal, T>);

impl<T> Default for PerSignal<T> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<T> PerSignal<T> {
    /// Reads the pairs; `value` reads one value.
    pub fn parse<E: fmt::Display>(text: &str, value: impl Fn(&str) -> Result<T, E>) -> Result<Self, ThresholdError> {
        pairs(text, '=', ThresholdError::Pair, value).map(Self)
    }
}

fn pairs<T, E: fmt::Display>(
    text: &str,
    separator: char,
    malformed: fn(String) -> ThresholdError,
    value: impl Fn(&str) -> Result<T, E>,
) -> Result<BTreeMap<EvictionSignal, T>, ThresholdError> {
    let mut all = BTreeMap::new();
    for part in text.split(',').map(str::trim).filter(|part| !part.is_empty()) {
        let (name, text) = part.split_once(separator).ok_or_else(|| malformed(part.to_owned()))?;
        let signal = EvictionSignal::named(name)?;
        let value =
            value(text).map_err(|why| ThresholdError::Amount { part: part.to_owned(), why: why.to_string() })?;
        if all.insert(signal, value).is_some() {
            return Err(ThresholdError::Repeated(name.to_owned()));
        }
    }
    Ok(all)
}

/// Thresholds by signal. Signals without a threshold are not watched.
///
/// The string format is that of the kubelet's `--eviction-hard`: `memory.available<100Mi,nodefs.available<5%`.
#[derive(Clone, Debug, PartialEq)]
pub struct EvictionThresholds(pub BTreeMap<EvictionSignal, ThresholdAmount>);

impl Default for EvictionThresholds {
    /// Upstream's default for memory; for disks 5 %, like k3s, which small machines can spare.
    fn default() -> Self {
        let five = ThresholdAmount::Percent(5.0);
        Self(
            [
                (EvictionSignal::MemoryAvailable, ThresholdAmount::Count(100 << 20)),
                (EvictionSignal::NodefsAvailable, five),
                (EvictionSignal::NodefsInodesFree, five),
                (EvictionSignal::ImagefsAvailable, five),
                (EvictionSignal::ImagefsInodesFree, five),
            ]
            .into_iter()
            .collect(),
        )
    }
}

impl FromStr for EvictionThresholds {
    type Err = ThresholdError;

    fn from_str(text: &str) -> Result<Self, ThresholdError> {
        pairs(text, '<', ThresholdError::Form, str::parse).map(Self)
    }
}

impl EvictionThresholds {
    pub fn none() -> Self {
        Self(BTreeMap::new())
    }

    /// The signals for memory and disk space that lack a threshold, although they have one by default.
    pub fn unwatched(&self) -> Vec<&'static str> {
        let vital = [EvictionSignal::MemoryAvailable, EvictionSignal::NodefsAvailable];
        vital.into_iter().filter(|signal| !self.0.contains_key(signal)).map(EvictionSignal::name).collect()
    }

    /// The amount that must stay available of this capacity.
    pub fn of(&self, signal: EvictionSignal, capacity: u64) -> u64 {
        self.0.get(&signal).map_or(0, |amount| amount.of(capacity))
    }
}

#[derive(Debug, thiserror::Error)]
pub enum ThresholdAmountError {
    #[error("not a number before %")]
    NoPercent,
    #[error("must be from 0 % to below 100 %")]
    PercentRange,
    #[error(transparent)]
    Quantity(#[from] QuantityError),
    #[error("must not be negative")]
    Negative,
}

impl FromStr for ThresholdAmount {
    type Err = ThresholdAmountError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if let Some(percent) = text.strip_suffix('%') {
            let percent: f64 = percent.parse().map_err(|_| ThresholdAmountError::NoPercent)?;
            let sane = (0.0..100.0).contains(&percent);
            return if sane { Ok(Self::Percent(percent)) } else { Err(ThresholdAmountError::PercentRange) };
        }
        let quantity = Quantity::parse(text)?;
        u64::try_from(quantity.value()).map(Self::Count).map_err(|_| ThresholdAmountError::Negative)
    }
}

impl fmt::Display for EvictionThresholds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, (signal, amount)) in self.0.iter().enumerate() {
            let comma = if at > 0 { "," } else { "" };
            match amount {
                ThresholdAmount::Count(count) => {
                    let count = Quantity::new(i64::try_from(*count).unwrap_or(i64::MAX), QuantityFormat::BinarySi);
                    write!(f, "{comma}{}<{count}", signal.row().1)?;
                }
                ThresholdAmount::Percent(percent) => write!(f, "{comma}{}<{percent}%", signal.row().1)?,
            }
        }
        Ok(())
    }
}

/// The current state of a signal's resource.
#[derive(Clone, Copy, Debug)]
pub struct SignalObservation {
    pub available: u64,
    pub capacity: u64,
}

/// A resource that the node is short of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ResourceShortage {
    pub signal: EvictionSignal,
    /// In bytes, inodes or processes, depending on the signal.
    pub available: u64,
    /// The configured minimum.
    pub wanted: u64,
}

/// The signals below their thresholds, which `margin` raises. Memory comes first, because it runs out fastest.
pub fn shortages(
    thresholds: &EvictionThresholds,
    margin: impl Fn(EvictionSignal) -> Option<ThresholdAmount>,
    observe: impl Fn(EvictionSignal) -> Option<SignalObservation>,
) -> Vec<ResourceShortage> {
    let short = |(signal, amount): (&EvictionSignal, &ThresholdAmount)| {
        let SignalObservation { available, capacity } = observe(*signal)?;
        let wanted = amount.of(capacity);
        let margin = margin(*signal).map_or(0, |margin| margin.of(capacity));
        (available < wanted.saturating_add(margin)).then_some(ResourceShortage { signal: *signal, available, wanted })
    };
    thresholds.0.iter().filter_map(short).collect()
}

/// Measures a signal. A value that the machine does not report does not count as a shortage.
pub fn observe(signal: EvictionSignal, root_dir: &Path, image_fs: Option<&FileSystem>) -> Option<SignalObservation> {
    let bytes = |fs: &FileSystem| SignalObservation { available: fs.available, capacity: fs.capacity };
    // Some file systems allocate inodes on demand and report none.
    let inodes = |fs: &FileSystem| {
        (fs.inodes > 0).then_some(SignalObservation { available: fs.inodes_free, capacity: fs.inodes })
    };
    match signal {
        EvictionSignal::MemoryAvailable => memory(),
        EvictionSignal::NodefsAvailable => file_system(root_dir).as_ref().map(bytes),
        EvictionSignal::NodefsInodesFree => file_system(root_dir).as_ref().and_then(inodes),
        EvictionSignal::ImagefsAvailable => image_fs.map(bytes),
        EvictionSignal::ImagefsInodesFree => image_fs.and_then(inodes),
        EvictionSignal::PidAvailable => processes(),
    }
}

fn memory() -> Option<SignalObservation> {
    let memory = Meminfo::current().ok()?;
    Some(SignalObservation { available: memory.mem_available?, capacity: memory.mem_total })
}

/// Processes and threads, which share a limit.
pub fn processes() -> Option<SignalObservation> {
    let capacity = u64::from(kernel::pid_max().ok()?.cast_unsigned().min(kernel::threads_max().ok()?));
    let running = u64::from(LoadAverage::current().ok()?.max);
    Some(SignalObservation { available: capacity.saturating_sub(running), capacity })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signals_stand_in_the_order_of_their_table() {
        for (at, row) in SIGNALS.iter().enumerate() {
            assert_eq!(row.0 as usize, at, "{}", row.1);
        }
    }

    #[test]
    fn thresholds_are_read_as_the_kubelet_reads_them() {
        let read: EvictionThresholds = "memory.available<1Gi,nodefs.available<2.5%".parse().expect("both are known");
        let expected = [
            (EvictionSignal::MemoryAvailable, ThresholdAmount::Count(1 << 30)),
            (EvictionSignal::NodefsAvailable, ThresholdAmount::Percent(2.5)),
        ];
        assert_eq!(read, EvictionThresholds(expected.into()));
        assert_eq!(EvictionThresholds::default().to_string().parse(), Ok(EvictionThresholds::default()));
        for (wrong, why) in [
            ("nodefs.available", "expected SIGNAL<AMOUNT"),
            ("nodefs.free<1Gi", "unknown signal \"nodefs.free\"; use one of memory.available, "),
            ("nodefs.available<5%,nodefs.available<1Gi", "given twice"),
            ("nodefs.available<100%", "below 100 %"),
            ("nodefs.available<x%", "not a number"),
            ("nodefs.available<-1Gi", "negative"),
            ("nodefs.available<1Gb", "nodefs.available<1Gb: "),
        ] {
            let error = wrong.parse::<EvictionThresholds>().expect_err(wrong).to_string();
            assert!(error.contains(why), "{wrong}: {error}");
        }
    }

    #[test]
    fn what_falls_below_its_threshold_is_short() {
        let thresholds = "memory.available<100,nodefs.available<10%,pid.available<10".parse().expect("known");
        let short = |available: u64| -> Vec<EvictionSignal> {
            let found = shortages(
                &thresholds,
                |_| None,
                |signal| {
                    let measured = signal != EvictionSignal::PidAvailable;
                    measured.then_some(SignalObservation { available, capacity: 500 })
                },
            );
            found.iter().map(|shortage| shortage.signal).collect()
        };
        assert_eq!(short(100), []);
        assert_eq!(short(99), [EvictionSignal::MemoryAvailable]);
        assert_eq!(short(49), [EvictionSignal::MemoryAvailable, EvictionSignal::NodefsAvailable]);
    }
}
