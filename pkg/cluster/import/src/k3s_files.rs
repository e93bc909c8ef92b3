//! Copies the settings and the user's manifests of one k3s machine. It changes no file of k3s, and replaces none of Coracle.

use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use addons::files::{self, AFTER_IMPORT};
use component_base::durable;

use crate::error::{ImportError, ImportProgress, Reporter};
use crate::selection::is_k3s_addon;

/// The files to write, in order, each with its contents and a remark for the user.
pub struct K3sFiles(Vec<(PathBuf, Vec<u8>, String)>);

impl K3sFiles {
    /// `settings` are Coracle's new files with their contents. `old_data` is the data directory of k3s, or a copy of it.
    pub fn new(settings: Vec<(PathBuf, Vec<u8>)>, old_data: &Path, data_dir: &Path) -> Result<Self, ImportError> {
        let mut copies = Vec::from_iter(settings.into_iter().map(|(path, bytes)| (path, bytes, String::new())));
        for (file, name) in files_in(&old_data.join("server/manifests"))? {
            if !is_packaged(&name) {
                let target = data_dir.join("server/manifests").join(name);
                if !target.exists() {
                    let remark = ", which holds the next file back until `coracle import start`".to_owned();
                    copies.push((target.with_added_extension(AFTER_IMPORT), Vec::new(), remark));
                }
                copies.push((target, files::read(&file).map_err(ImportError::file(&file))?, String::new()));
            }
        }

        match copies.iter().find(|(path, bytes, _)| fs::read(path).is_ok_and(|existing| existing != *bytes)) {
            Some((path, ..)) => Err(ImportError::Blocked(format!(
                "{} exists with other contents, so nothing was copied",
                path.display()
            ))),
            None => Ok(Self(copies)),
        }
    }

    pub fn write(&self, report: Reporter<'_>) -> Result<(), ImportError> {
        if self.0.is_empty() {
            report(ImportProgress::Done("k3s has no settings files and no manifests of yours here.".to_owned()));
        }
        for (path, bytes, remark) in &self.0 {
            let directory = path.parent().unwrap_or(path);
            DirBuilder::new().recursive(true).mode(0o700).create(directory).map_err(ImportError::file(directory))?;
            durable::write_private(path, bytes).map_err(|error| ImportError::file(path)(error.cause))?;
            report(ImportProgress::Done(format!("Wrote {}{remark}.", path.display())));
        }
        Ok(())
    }
}

/// The YAML and JSON files below a directory, each also with its relative name.
fn files_in(directory: &Path) -> Result<Vec<(PathBuf, PathBuf)>, ImportError> {
    let with_name = |file: PathBuf| Some((file.clone(), file.strip_prefix(directory).ok()?.to_owned()));
    Ok(files::list(directory).map_err(ImportError::file(directory))?.files.into_iter().filter_map(with_name).collect())
}

fn is_packaged(name: &Path) -> bool {
    name.parent().is_some_and(|parent| parent == Path::new("") || parent == Path::new("metrics-server"))
        && name.file_stem().is_some_and(|stem| is_k3s_addon(&stem.to_string_lossy()))
}
