//! Compares the writes that the application has with those that the plan of `coracle recover` has promised.

use anyhow::{Context as _, ensure};
use k8s_openapi::jiff::Timestamp;

use super::history::{History, ShopState};
use super::shop::{DATABASE_CLAIMS, UPLOADS_CLAIM};

/// `output` has the table `CLAIM FROM LOSES`, and `history` ends before the recovery.
pub fn check(output: &str, namespace: &str, history: &History, state: &ShopState) -> anyhow::Result<()> {
    for claim in DATABASE_CLAIMS {
        let promised = promised(output, &format!("{namespace}/{claim}"), history)?;
        let is_kept = promised.iter().any(|it| it.database == state.database);
        ensure!(is_kept, "the application has {state:?}, but the plan has promised {claim} as in {promised:?}");
    }
    let promised = promised(output, &format!("{namespace}/{UPLOADS_CLAIM}"), history)?;
    let is_kept = promised.iter().any(|it| it.uploads == state.uploads);
    ensure!(is_kept, "the application has {state:?}, but the plan has promised the uploads of {promised:?}");
    Ok(())
}

/// The states that the row of this PVC stands for. A PVC without a row loses nothing.
fn promised(output: &str, claim: &str, history: &History) -> anyhow::Result<Vec<ShopState>> {
    let Some(row) = output.lines().find(|line| line.split_whitespace().next() == Some(claim)) else {
        return Ok(vec![history.last()]);
    };
    match row.split_whitespace().find_map(|word| word.parse::<Timestamp>().ok()) {
        Some(time) => Ok(history.during(time)),
        None => row.ends_with("nothing").then(|| vec![history.last()]).with_context(|| format!("the plan has {row}")),
    }
}
