//! The order of a year's events.

use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};

#[derive(Clone, Copy, Debug)]
pub enum Event {
    /// A snapshot by hand.
    Save,
    RotateSecretKeys,
    RotateCertificates,
    RotateToken,
    /// All servers are lost.
    RestoreLatest,
    /// A mistake is undone.
    RestoreMoment,
    /// The cluster goes back to a snapshot of an earlier event.
    RestoreSnapshot,
    ReplaceServer,
    ReplaceAgent,
    BucketOutage,
    /// An object of the bucket is cut short, deleted or unreadable.
    Damage,
    /// Somebody starts a restored copy with production's settings, while production runs.
    SecondLine,
    MoveVolume,
    Drain,
    /// The volume's directory vanishes from a running machine.
    LoseDisk,
    /// The namespace is deleted, and its manifests are applied again.
    RecreateClaim,
    DamageVolumeBackup,
}

/// Every year has these.
const ALWAYS: [Event; 7] = [
    Event::RotateSecretKeys,
    Event::RestoreLatest,
    Event::RestoreMoment,
    Event::RestoreSnapshot,
    Event::BucketOutage,
    Event::Damage,
    Event::SecondLine,
];
/// Other scenarios prove each of these alone, so a year takes one of each list.
const SOMETIMES: [[Event; 5]; 2] = [
    [Event::Save, Event::RotateCertificates, Event::RotateToken, Event::ReplaceServer, Event::ReplaceAgent],
    [Event::MoveVolume, Event::Drain, Event::LoseDisk, Event::RecreateClaim, Event::DamageVolumeBackup],
];

/// Adds one event of any kind, so that each pair of events has a seed.
pub fn shuffled(random: &mut StdRng) -> Vec<Event> {
    let mut events = ALWAYS.to_vec();
    let any = [ALWAYS.as_slice(), SOMETIMES.as_flattened()].concat();
    for list in [SOMETIMES[0].as_slice(), SOMETIMES[1].as_slice(), any.as_slice()] {
        events.extend(list.choose(random).copied());
    }
    events.shuffle(random);
    events
}
