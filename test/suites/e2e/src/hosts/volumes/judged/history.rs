//! The states in which the application has worked, and when. They say what a backup of a given time must hold.

use std::time::Duration;

use anyhow::Context as _;
use k8s_openapi::jiff::Timestamp;

/// What a working application answers. Versions and orders are never used twice, so each state is unique.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShopState {
    pub version: u32,
    pub orders: Vec<u32>,
}

impl ShopState {
    pub fn parse(answer: &str) -> anyhow::Result<Self> {
        let mut numbers = answer.split_whitespace().map(str::parse);
        let version = numbers.next().context("the answer is empty")??;
        Ok(Self { version, orders: numbers.collect::<Result<_, _>>()? })
    }
}

/// A state may have held from the start of the action that made it to the end of the next one.
struct Period {
    from: Timestamp,
    until: Timestamp,
    state: ShopState,
}

#[derive(Default)]
pub struct History {
    periods: Vec<Period>,
}

impl History {
    /// Notes the end of an action that `began` at that time, and has left this state.
    pub fn record(&mut self, began: Timestamp, state: ShopState) {
        self.record_breakage();
        self.periods.push(Period { from: began, until: Timestamp::MAX, state });
    }

    /// Notes the end of an action after which the application does not work.
    pub fn record_breakage(&mut self) {
        if let Some(last) = self.periods.last_mut() {
            last.until = last.until.min(Timestamp::now());
        }
    }

    /// The last state in which the application has worked.
    pub fn last(&self) -> anyhow::Result<ShopState> {
        Ok(self.periods.last().context("the application has never worked")?.state.clone())
    }

    pub fn is_working(&self) -> bool {
        self.periods.last().is_some_and(|last| last.until == Timestamp::MAX)
    }

    /// The states that may have held during the second that begins at this time.
    pub fn during(&self, second: Timestamp) -> Vec<ShopState> {
        let end = second + Duration::from_secs(1);
        let periods = self.periods.iter().filter(|period| period.from < end && period.until >= second);
        periods.map(|period| period.state.clone()).collect()
    }
}
