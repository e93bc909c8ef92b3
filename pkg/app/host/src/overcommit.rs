//! The kernel's overcommit of memory, which pods inherit from their machine.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::{fs, io};

const SETTING: &str = "/proc/sys/vm/overcommit_memory";
/// The inode of the PID namespace that the kernel starts with. It is the same on every machine.
const FIRST_PID_NAMESPACE: u64 = 0xEFFF_FFFC;

/// Lets programs map more memory than the machine has, as Kubernetes' kubelet does. Redis needs that to save in the
/// background. A node in a container leaves the setting alone, because it belongs to the container's host.
pub fn allow() {
    if !fs::metadata("/proc/self/ns/pid").is_ok_and(|namespace| namespace.ino() == FIRST_PID_NAMESPACE) {
        return;
    }

    match replace_default(Path::new(SETTING)) {
        Ok(true) => tracing::info!("set vm.overcommit_memory to 1, as Kubernetes does"),
        Ok(false) => {}
        Err(error) => tracing::warn!(%error, "cannot set vm.overcommit_memory to 1; pods such as Redis may need it"),
    }
}

/// Returns whether it changed the value. Any other than the kernel's default is the administrator's choice.
fn replace_default(setting: &Path) -> io::Result<bool> {
    let is_default = fs::read_to_string(setting)?.trim() == "0";
    if is_default {
        fs::write(setting, "1\n")?;
    }
    Ok(is_default)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_kernels_default_is_replaced() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        for (before, after) in [("0\n", "1\n"), ("2\n", "2\n")] {
            fs::write(&file, before).expect("written");
            replace_default(file.path()).expect("an answer");
            assert_eq!(fs::read_to_string(&file).expect("read"), after);
        }
    }
}
