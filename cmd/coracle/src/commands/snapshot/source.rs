//! Finds and reads a snapshot: in a file, in the server's folder, or in the bucket.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};
use backup::{Archive, restore};
use component_base::proxy::Proxies;
use indicatif::ProgressBar;
use offsite::{Bucket, RecoveryKey};

use crate::flags::offsite::{BucketOptions, Moment, SourceOptions};

const NO_BUCKET: &str = "no bucket is set: give --etcd-s3 and its flags, or a --config with them";

pub fn open_bucket(options: &BucketOptions) -> anyhow::Result<Option<Bucket>> {
    if options.etcd_s3 {
        Proxies::read(|name| std::env::var(name).ok(), &[]).install();
    }
    options.open()
}

/// The name within the bucket, if `name` is a location such as `coracle snapshot ls` prints.
pub fn name_in<'a>(bucket: Option<&'a Bucket>, name: &'a str) -> anyhow::Result<Option<(&'a Bucket, &'a str)>> {
    let Some((_, inside)) = name.rsplit_once('/').filter(|_| name.starts_with("s3://")) else { return Ok(None) };
    let bucket = bucket.context(NO_BUCKET)?;
    if bucket.location(inside) != name {
        bail!("{name} is not in {}, which the settings name", bucket.location(""));
    }
    Ok(Some((bucket, inside)))
}

/// Returns the checked snapshot, and its location for messages.
pub async fn read(source: &SourceOptions, folder: &Path) -> anyhow::Result<(PathBuf, Archive)> {
    if let Some(Moment(time)) = source.to {
        let (bucket, bar) = (open_bucket(&source.bucket)?.context(NO_BUCKET)?, ProgressBar::new(0));
        let progress = |done: usize, all: usize| {
            bar.set_length(all as u64);
            bar.set_position(done as u64);
        };
        let archive = offsite::moment::fetch(&bucket, &source.recovery_key()?, time, progress).await;
        bar.finish_and_clear();
        return Ok((bucket.location("log").into(), archive?));
    }
    let file = source.file.clone().unwrap_or_default();
    let (name, local) =
        (file.to_string_lossy(), [file.clone(), folder.join(&file)].into_iter().find(|path| path.exists()));
    let bucket = if local.is_some() { None } else { open_bucket(&source.bucket)? };
    let plain = bucket.as_ref().filter(|_| !name.contains('/')).map(|bucket| (bucket, &*name));
    if let Some((bucket, name)) = name_in(bucket.as_ref(), &name)?.or(plain) {
        return Ok((bucket.location(name).into(), bucket.fetch(name, &source.recovery_key()?).await?));
    }
    let path = local.unwrap_or_else(|| file.clone());
    Ok((path.clone(), restore::open(&path)?))
}

/// Never replaces a file: its key may be the only one for existing backups.
pub fn create_key(file: &Path) -> anyhow::Result<()> {
    let (secret, public) = RecoveryKey::generate();
    crate::commands::create_private(file, &secret)?;
    eprintln!("Keep {} away from the servers; nothing else opens the backups. The servers need:", file.display());
    println!("snapshot-recipient: {public}");
    Ok(())
}
