//! Fuzzes every parser of client data: no panic, no hang, no excessive memory.
//!
//! `FUZZ_SECONDS=3600` sets the duration (a few seconds by default), `SEED=n` selects other inputs. A failure prints
//! its target, the seed and the input in hexadecimal; the same seed reproduces it.

// For the allocator that measures memory.
#![allow(unsafe_code)]
#![allow(clippy::unwrap_used)]

mod corpus;
mod memory;
mod targets;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use schema::fill::{FillShape, ObjectGenerator};

use crate::corpus::Corpus;

/// The maximum size of an input, so that only disproportionate costs exceed the limits below.
const INPUT_MAX: usize = 16 * 1024;
/// The maximum time for one input: far more than any needs on a busy machine without optimisation.
const TIME_MAX: Duration = Duration::from_secs(5);
/// The maximum memory for one input.
const MEMORY_MAX: usize = 96 * 1024 * 1024;

/// The running input, for the watchdog: start time and description.
static RUNNING: Mutex<Option<(Instant, String)>> = Mutex::new(None);

fn setting(name: &str, default: u64) -> u64 {
    std::env::var(name).ok().and_then(|text| text.parse().ok()).unwrap_or(default)
}

fn told(target: &str, seed: u64, input: &[u8]) -> String {
    let hex = hex::encode(input);
    format!("target {target}, SEED={seed}, {} bytes: {hex}", input.len())
}

/// Ends the process if an input hangs, because a test cannot end a thread.
fn watch_for_hangs() {
    std::thread::spawn(|| {
        loop {
            std::thread::sleep(Duration::from_secs(1));
            let running = RUNNING.lock().unwrap();
            if let Some((since, what)) = running.as_ref().filter(|(since, _)| since.elapsed() > 4 * TIME_MAX) {
                eprintln!("an input does not end ({:?}): {what}", since.elapsed());
                std::process::abort();
            }
        }
    });
}

#[test]
fn no_input_panics_hangs_or_uses_excessive_memory() {
    let seed = testkit::seed(20_261_128);
    let seconds = setting("FUZZ_SECONDS", 4);
    println!("FUZZ_SECONDS={seconds}");
    watch_for_hangs();
    let mut random = ObjectGenerator::new(seed, FillShape::Wild);
    let mut corpus = Corpus::default();
    let targets = targets::all();
    let end = Instant::now() + Duration::from_secs(seconds);
    let mut count = 0_u64;
    let mut slowest = Duration::ZERO;
    let mut largest = 0;
    while Instant::now() < end {
        let target = &targets[random.below(targets.len() as u64) as usize];
        let input = corpus.input(target.seeds, &mut random);
        let what = told(target.name, seed, &input);
        *RUNNING.lock().unwrap() = Some((Instant::now(), what.clone()));
        let before = memory::start();
        let started = Instant::now();
        let outcome = catch_unwind(AssertUnwindSafe(|| (target.run)(&input, random.clone())));
        let time = started.elapsed();
        let memory = memory::peak_since(before);
        *RUNNING.lock().unwrap() = None;
        assert!(outcome.is_ok(), "panic: {what}");
        assert!(time < TIME_MAX, "{time:?}: {what}");
        assert!(memory < MEMORY_MAX, "{memory} bytes of memory: {what}");
        (slowest, largest) = (slowest.max(time), largest.max(memory));
        count += 1;
    }
    println!("{count} inputs; the slowest took {slowest:?}, the largest held {largest} bytes");
    assert!(count > 100, "{count}");
}
