//! A server keeps only the newest data that was set aside. So a reset, a restore or a new join deletes the data from before
//! the last one.

use std::borrow::Cow;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};
use component_base::durable;

use crate::question::{choose, is_at_terminal};

/// Names the older data that goes when the directory `replaced`, `server` or `db`, is set aside. At a terminal, the user can
/// keep it.
pub fn review_older(data_dir: &Path, replaced: &str, may_ask: bool) -> anyhow::Result<()> {
    for older in older_data(data_dir, replaced) {
        eprintln!(
            "Only {} has the data from before the last reset, restore or join. Going on deletes it.",
            older.display()
        );
        if !may_ask || !is_at_terminal() {
            continue;
        }
        match choose("Keep the older data too, or delete it?", &["keep", "delete"]) {
            Some("keep") => keep(data_dir, &older)?,
            Some(_) => {}
            None => bail!("nothing was changed"),
        }
    }
    Ok(())
}

/// Saves that older data without a question.
pub fn keep_older(data_dir: &Path, replaced: &str) -> anyhow::Result<()> {
    for older in older_data(data_dir, replaced) {
        keep(data_dir, &older)?;
    }
    Ok(())
}

/// Saves the older data if it is the `source` of a restore, or contains it. A restore that is given up must not cost it.
pub fn keep_source(data_dir: &Path, source: &Path) -> anyhow::Result<()> {
    let Ok(source) = source.canonicalize() else { return Ok(()) };
    for older in older_data(data_dir, "server") {
        if older.canonicalize().is_ok_and(|older| source.starts_with(older)) {
            keep(data_dir, &older)?;
        }
    }
    Ok(())
}

/// The store that a word on the command line names: by its path or by its name, also if it has been kept since.
pub fn find(data_dir: &Path, word: &Path) -> Option<PathBuf> {
    let places = [word.to_owned(), data_dir.join(word), data_dir.join("server").join(word), kept_path(data_dir, word)];
    places.into_iter().find(|place| backup::old_store::is_in(place))
}

fn kept_path(data_dir: &Path, older: &Path) -> PathBuf {
    data_dir.join(format!("kept-{}", name_of(older)))
}

fn older_data(data_dir: &Path, replaced: &str) -> Vec<PathBuf> {
    backup::restore::left_over(data_dir).into_iter().filter(|older| name_of(older).starts_with(replaced)).collect()
}

fn name_of(directory: &Path) -> Cow<'_, str> {
    directory.file_name().unwrap_or_default().to_string_lossy()
}

fn keep(data_dir: &Path, older: &Path) -> anyhow::Result<()> {
    let kept = kept_path(data_dir, older);
    durable::rename(older, &kept).with_context(|| older.display().to_string())?;
    eprintln!("That data is kept in {0}. `coracle recover {0}` brings it back.", kept.display());
    Ok(())
}
