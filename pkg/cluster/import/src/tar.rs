//! The commands of GNU tar for a helper pod. busybox can neither copy extended attributes and ACLs nor see them, so the pod
//! borrows the tar of its node, unless its image has one.

/// The pod has the node's files here, with the volume at `tmp`.
pub const NODE: &str = "/node";
/// The pod covers these directories of the node. tar then finds no names of users, and writes the numbers into ACLs.
pub const COVERED: [&str; 2] = ["etc", "run"];

/// The excluded attributes are the ACLs in another form, or belong to the machine and its file system.
const OPTIONS: &str = "--numeric-owner --acls --xattrs '--xattrs-include=*' '--xattrs-exclude=system.posix_acl_*' \
    '--xattrs-exclude=trusted.SGI_*' '--xattrs-exclude=btrfs.*' --xattrs-exclude=security.selinux \
    '--xattrs-exclude=security.SMACK64*' --xattrs-exclude=security.ima --xattrs-exclude=security.evm";
/// Puts the path before each line on an attribute or an ACL. Versions of tar differ in the commas and remarks of an ACL.
const WITH_PATHS: &str = r#"awk '/^  a: /{gsub(/#effective:...|[,\t]/, "")} /^  [ax]: /{print path $0; next} {path = substr($0, index($0, " ./"))}'"#;

#[derive(Clone, Copy)]
pub enum GnuTar {
    OfImage,
    OfNode,
}

impl GnuTar {
    pub const ALL: [Self; 2] = [Self::OfImage, Self::OfNode];

    fn with(self, arguments: &str) -> String {
        match self {
            Self::OfImage => format!("env LC_ALL=C tar {OPTIONS} -C /data {arguments}"),
            Self::OfNode => format!("chroot {NODE} /usr/bin/env LC_ALL=C tar {OPTIONS} -C /tmp {arguments}"),
        }
    }

    /// Prints `usable` if it is. A tar that is built without attributes only warns.
    pub fn trial(self) -> String {
        let command = self.with("-c -f /dev/null --no-recursion .");
        format!("if said=$({command} 2>&1) && [ -z \"$said\" ]; then echo usable; fi")
    }

    pub fn pack(self) -> String {
        self.with("-c --sparse -f - .")
    }

    /// It reads on after the end of the archive, so that the sender can finish.
    pub fn unpack(self) -> String {
        format!("{}; cat >/dev/null", self.with("-x -f -"))
    }

    /// Prints a line for each ACL, and one with the name and the size of each extended attribute. It reads no contents.
    pub fn list_attributes(self) -> String {
        let listing = self.with("-c -f /dev/null -vvv --hard-dereference --anchored --exclude=./lost+found .");
        format!("{listing} | {WITH_PATHS}")
    }
}
