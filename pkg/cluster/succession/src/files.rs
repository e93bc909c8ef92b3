//! The JSON files with which a succession outlives a restart.

use std::io::ErrorKind;
use std::path::Path;

use component_base::durable;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::error::Error;

pub fn read<T: DeserializeOwned>(file: &Path) -> Result<Option<T>, Error> {
    let text = match std::fs::read(file) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        text => text.map_err(|cause| Error::file(file, cause))?,
    };
    apimachinery::json::from_slice(&text).map(Some).map_err(|cause| Error::file(file, cause))
}

pub fn write(file: &Path, value: &impl Serialize) -> Result<(), Error> {
    Ok(durable::write_private(file, &serde_json::to_vec(value)?)?)
}

pub fn remove(file: &Path) -> Result<(), Error> {
    let removed = match std::fs::remove_file(file) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed.and_then(|()| durable::sync(file.parent().unwrap_or(file))),
    };
    removed.map_err(|cause| Error::file(file, cause))
}
