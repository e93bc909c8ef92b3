//! A vote that a server keeps although it has `non-voting`.

use admin_api::problem::{Problem, area};

/// For a server with `non-voting`. A sole voter has taken over by a reset, and among three or more the vote is useful.
pub fn unwanted(name: &str, id: u64, voters: &[u64]) -> Option<Problem> {
    if voters.len() != 2 || !voters.contains(&id) {
        return None;
    }

    let message = format!("server {name}: it votes despite non-voting, so the loss of either voter stops all writes");
    let remedy = format!(
        "Run `coracle server remove {name}` on the other voter. Then run `coracle machine rejoin` on {name}, with \
         the key server in its config.yaml."
    );
    Some(Problem::new(area::SERVERS, "UnwantedVote", name, message, &remedy))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_of_two_votes_is_unwanted() {
        let problem = unwanted("b", 2, &[1, 2]).unwrap();
        assert!(!problem.fails_status && problem.remedy.contains("`coracle server remove b`"), "{problem:?}");

        for voters in [&[1][..], &[2], &[1, 3], &[1, 2, 3]] {
            assert!(unwanted("b", 2, voters).is_none(), "{voters:?}");
        }
    }
}
