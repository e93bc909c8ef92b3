//! A `coracle recover` that has restored this server's store, and has not ended. Only its file can tell: the command may
//! have been interrupted before the server started.

use std::path::Path;

use admin_api::problem::Problem;
use backup_coverage::unfinished::{JOURNAL, command_in_journal, way_out};
use component_base::files;

pub fn unfinished(server: &str, data_dir: &Path, cluster: Option<u64>) -> Option<Problem> {
    let file = data_dir.join(JOURNAL);
    let command = command_in_journal(&files::or_problem(&file, std::fs::read(&file))?, cluster?)?;
    Some(health::unfinished_recovery("", &command, &format!("`{}` on {server}", way_out(None))))
}
