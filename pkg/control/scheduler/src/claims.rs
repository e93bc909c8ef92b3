//! Counts the pods on nodes that use each claim.

use std::collections::HashMap;

use client::ObjectKey;

use crate::types::Pod;

#[derive(Debug, Default)]
pub struct ClaimUsers(HashMap<ObjectKey, u32>);

impl ClaimUsers {
    pub fn of(&self, claim: &ObjectKey) -> u32 {
        self.0.get(claim).copied().unwrap_or(0)
    }

    pub fn add(&mut self, pod: &Pod) {
        for (claim, _) in pod.claims() {
            *self.0.entry(claim).or_insert(0) += 1;
        }
    }

    pub fn remove(&mut self, pod: &Pod) {
        for (claim, _) in pod.claims() {
            let Some(users) = self.0.get_mut(&claim) else { continue };
            *users -= 1;
            if *users == 0 {
                self.0.remove(&claim);
            }
        }
    }
}
