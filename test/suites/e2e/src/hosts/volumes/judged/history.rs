//! The states that the application's data has had, and when. They say what a copy of a given time must hold.

use std::time::Duration;

use anyhow::Context as _;
use k8s_openapi::jiff::Timestamp;

/// What a working application answers. Each order is a row in the database and a file among the uploads.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ShopState {
    pub database: Database,
    pub uploads: Vec<u32>,
}

/// Versions and orders are never used twice.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Database {
    pub version: u32,
    pub orders: Vec<u32>,
}

impl ShopState {
    /// Reads `VERSION ORDER… / UPLOAD…`.
    pub fn parse(answer: &str) -> anyhow::Result<Self> {
        let (database, uploads) = answer.split_once('/').context("the answer lacks the uploads")?;
        let database = numbers(database)?;
        let (version, orders) = database.split_first().context("the answer lacks the version")?;
        Ok(Self { database: Database { version: *version, orders: orders.to_vec() }, uploads: numbers(uploads)? })
    }
}

fn numbers(text: &str) -> anyhow::Result<Vec<u32>> {
    Ok(text.split_whitespace().map(str::parse).collect::<Result<_, _>>()?)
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
        if let Some(last) = self.periods.last_mut() {
            last.until = Timestamp::now();
        }
        self.periods.push(Period { from: began, until: Timestamp::MAX, state });
    }

    /// The last state in which the application has worked.
    pub fn last(&self) -> ShopState {
        self.periods.last().map_or_default(|last| last.state.clone())
    }

    /// The state at this time, and all later ones.
    pub fn since(&self, time: Timestamp) -> Vec<ShopState> {
        self.periods.iter().filter(|period| period.until >= time).map(|period| period.state.clone()).collect()
    }

    /// The states that may have held during the second that begins at this time.
    pub fn during(&self, second: Timestamp) -> Vec<ShopState> {
        let end = second + Duration::from_secs(1);
        let periods = self.periods.iter().filter(|period| period.from < end && period.until >= second);
        periods.map(|period| period.state.clone()).collect()
    }
}
