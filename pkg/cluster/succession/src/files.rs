//! The JSON files with which a succession outlives a restart.

use std::io::ErrorKind;
use std::path::Path;

use component_base::{durable, files};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::error::Error;

pub fn read<T: DeserializeOwned>(file: &Path) -> Result<Option<T>, Error> {
    let Some(text) = files::read(file)? else { return Ok(None) };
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
