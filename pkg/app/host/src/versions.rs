//! The oldest kernel and nft that a node works with, and the oldest containerd with all features.

use component_base::programs::is_installed;
use kubelet::containerd::ContainerdVersion;

const KERNEL_MIN: &str = "5.13";
const NFT_MIN: &str = "1.0.1";

/// The problem and its remedy, if the kernel is too old.
pub fn old_kernel() -> Option<String> {
    let release = std::fs::read_to_string("/proc/sys/kernel/osrelease").ok()?;
    let release = release.trim();
    is_before(release, KERNEL_MIN).then(|| format!("Linux {release} is too old: boot Linux {KERNEL_MIN} or later"))
}

/// The same for an installed nft.
pub fn old_nft() -> Option<String> {
    let output = component_base::programs::answer("nft", &["--version"])?;
    let version = output.split_whitespace().nth(1)?.strip_prefix('v')?;
    let problem =
        || format!("nft {version} is too old: install nft {NFT_MIN} or later, or use the full archive, which has one");
    is_before(version, NFT_MIN).then(problem)
}

/// The version of the installed containerd, if pods cannot have both user namespaces and image volumes with it.
pub fn old_containerd() -> Option<String> {
    let version @ ContainerdVersion(major, minor) = ContainerdVersion::installed();
    (is_installed("containerd") && version < ContainerdVersion(2, 1)).then(|| format!("{major}.{minor}"))
}

fn is_before(version: &str, other: &str) -> bool {
    let numbers =
        |text: &str| Vec::from_iter(text.split(['.', '-', '+']).map_while(|number| number.parse::<u32>().ok()));
    !numbers(version).is_empty() && numbers(version) < numbers(other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn releases_are_compared_by_their_numbers() {
        let releases = ["4.18.0-553.el8", "5.9.1", "5.13.0", "5.14.0-427.el9", "6.1+", "unknown"];
        assert_eq!(releases.map(|release| is_before(release, KERNEL_MIN)), [true, true, false, false, false, false]);
    }
}
