//! `coracle snapshot`: leads each subcommand to its code.

use config::offsite::BucketOptions;
use config::recover::RecoverOptions;
use config::snapshots::{SnapshotArguments, SnapshotCommand};
use futures::future::LocalBoxFuture;

use crate::snapshot::source::{self, open_bucket};
use crate::snapshot::{ServerSnapshots, drill, lines};

pub fn run(arguments: SnapshotArguments) -> LocalBoxFuture<'static, anyhow::Result<()>> {
    Box::pin(async move {
        let snapshots = ServerSnapshots(arguments.directory);
        let guarded = |bucket: BucketOptions| bucket.for_data_dir(&snapshots.0.data_dir);
        match arguments.command {
            SnapshotCommand::Save { name } => snapshots.save(&name).await,
            SnapshotCommand::Ls { output, bucket } => snapshots.list(output, open_bucket(&bucket)?).await,
            SnapshotCommand::Delete { names, bucket } => snapshots.delete(&names, open_bucket(&guarded(bucket))?).await,
            SnapshotCommand::Prune { name, snapshot_retention, bucket } => {
                snapshots.prune(&name, snapshot_retention, open_bucket(&guarded(bucket))?).await
            }
            SnapshotCommand::Restore { secrets_encryption_key_file, source } => {
                let options = RecoverOptions { secrets_encryption_key_file, ..RecoverOptions::of(snapshots.0, source) };
                crate::recover::restore_stopped(options).await
            }
            SnapshotCommand::Export { namespace, secrets_encryption_key_file, source } => {
                let filter = &|key: &[u8]| export::needs_key(namespace.as_deref(), key);
                let archive =
                    source::read_and_warn(&snapshots.locate(source), &snapshots.directory(), filter).await?.archive;
                let keys = pki::KeySet::secret_keys_in(&archive.files, secrets_encryption_key_file.as_deref())?;
                let output = std::io::BufWriter::new(std::io::stdout().lock());
                for note in export::export(&archive.state, keys, namespace.as_deref(), output)? {
                    eprintln!("note: {note}");
                }
                Ok(())
            }
            SnapshotCommand::Drill(options) => drill::run(options, &snapshots).await,
            SnapshotCommand::Lines { output, bucket } => lines::list(&source::require_bucket(&bucket)?, output).await,
            SnapshotCommand::Choose { line, bucket } => {
                lines::choose(&source::require_bucket(&guarded(bucket))?, line).await
            }
            SnapshotCommand::Keygen { file } => source::create_key(&file),
        }
    })
}
