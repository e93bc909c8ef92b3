//! A server keeps only the newest data that was set aside. So a reset, a restore or a new join deletes the data from before
//! the last one.

use std::path::Path;

use anyhow::{Context as _, bail};
use component_base::durable;

use crate::question::{choose, is_at_terminal};

/// Names the older data that goes when the directory `replaced`, `server` or `db`, is set aside. At a terminal, the user can
/// keep it.
pub fn review_older(data_dir: &Path, replaced: &str, may_ask: bool) -> anyhow::Result<()> {
    for older in backup::restore::left_over(data_dir) {
        let name = older.file_name().unwrap_or_default().to_string_lossy();
        if !name.starts_with(replaced) {
            continue;
        }

        eprintln!(
            "Only {} has the data from before the last reset, restore or join. Going on deletes it.",
            older.display()
        );
        if !may_ask || !is_at_terminal() {
            continue;
        }
        match choose("Keep the older data too, or delete it?", &["keep", "delete"]) {
            Some("keep") => {
                let kept = data_dir.join(format!("kept-{name}"));
                durable::rename(&older, &kept).with_context(|| older.display().to_string())?;
                eprintln!("It is now in {}.", kept.display());
            }
            Some(_) => {}
            None => bail!("nothing was changed"),
        }
    }
    Ok(())
}
