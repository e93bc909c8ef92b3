//! Decides when the rules may follow what the node knows. After a start, the kernel may have the rules of the last run. They
//! are newer than the saved policies, and better than those from a part of the lists.

/// What the node knows, and what it needs.
#[derive(Clone, Copy, Debug)]
pub struct Knowledge {
    /// The policies have come from the file or from a server. Without them, the rules would allow everything.
    pub knows_policies: bool,
    /// A server has listed the NetworkPolicies and their peers.
    pub has_lists: bool,
    /// The same for ClusterNetworkPolicies. A broken webhook can hold them back for ever.
    pub has_cluster_policies: bool,
    /// Each pod of this node has its address. The last run may have ended before it could report one.
    pub has_addresses: bool,
    pub has_earlier_rules: bool,
    /// A pod cannot start before its rules are in force.
    pub is_awaited: bool,
    /// The time for the first lists is over.
    pub is_late: bool,
}

impl Knowledge {
    pub fn suffices(self) -> bool {
        let can_wait = self.has_earlier_rules && !self.is_awaited;
        if self.is_late {
            return self.has_lists || (self.knows_policies && !can_wait);
        }
        self.has_lists && self.has_cluster_policies && (self.has_addresses || !can_wait)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn earlier_rules_stay_until_better_ones_are_known_or_needed() {
        let restart = Knowledge {
            knows_policies: true,
            has_lists: true,
            has_cluster_policies: true,
            has_addresses: true,
            has_earlier_rules: true,
            is_awaited: false,
            is_late: false,
        };
        let alone = Knowledge { has_lists: false, has_cluster_policies: false, is_late: true, ..restart };
        let blind = Knowledge { knows_policies: false, has_earlier_rules: false, is_awaited: true, ..alone };
        for (case, knowledge, expected) in [
            ("all is known", restart, true),
            ("no server answers", alone, false),
            ("a pod waits without a server", Knowledge { is_awaited: true, ..alone }, true),
            ("a server may still answer", Knowledge { is_awaited: true, is_late: false, ..alone }, false),
            ("a reboot without a server", Knowledge { has_earlier_rules: false, ..alone }, true),
            ("the saved policies are unreadable too", blind, false),
            ("only cluster policies are missing", Knowledge { has_lists: true, ..alone }, true),
            ("an address may follow", Knowledge { has_addresses: false, ..restart }, false),
            ("a pod stays pending", Knowledge { has_addresses: false, is_late: true, ..restart }, true),
            ("it delays no other pod", Knowledge { has_addresses: false, is_awaited: true, ..restart }, true),
        ] {
            assert_eq!(knowledge.suffices(), expected, "{case}");
        }
    }
}
