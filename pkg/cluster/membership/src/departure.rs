//! Whether a server may set its data aside and join the cluster at some address, without a person who confirms just that.

use timeline::{Relation, Timeline};

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DepartureError {
    #[error("that cluster has the data from before this server's cluster was reset or restored")]
    OlderTimeline,
    #[error(
        "that is another cluster than this server's, and only its full token (K10…, in server/token there) shows that you mean it"
    )]
    NotNamed,
}

/// `is_named` says that the token has the hash of the destination's CA. An address and a short token say little about who
/// answers, because several clusters may have had both.
pub fn check(own: &Timeline, destination: &Timeline, is_named: bool) -> Result<(), DepartureError> {
    match own.compare(destination) {
        Relation::Ahead => Err(DepartureError::OlderTimeline),
        Relation::Unrelated if !is_named => Err(DepartureError::NotNamed),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_token_leads_back_and_only_a_full_one_to_a_stranger() {
        let check =
            |id, earlier: &[u64], is_named| check(&Timeline::new(7, &[6]), &Timeline::new(id, earlier), is_named);
        assert_eq!(check(6, &[], true), Err(DepartureError::OlderTimeline));
        assert_eq!([check(9, &[], false), check(9, &[], true)], [Err(DepartureError::NotNamed), Ok(())]);
        assert_eq!([check(7, &[6], false), check(8, &[7, 6], false), check(8, &[6], false)], [Ok(()); 3]);
    }
}
