//! Groups sticky clients into a bounded number of cohorts.
//!
//! The requests of one client are not independent: a broken client puts all its failures on one version. Counting by cohort
//! lets the analysis compare such a client with its own earlier requests to the stable version.

/// The cohort of requests that got their version independently of all others.
pub(crate) const INDEPENDENT: usize = 0;
/// Number of cohorts, including [`INDEPENDENT`].
pub(crate) const COHORTS: usize = 77;

/// Returns the cohort of a client that gets the canary once its share exceeds `rank` hundredths of a percent. Cohorts are
/// narrow at small shares, so that even a 1% canary has several, and the usual steps move whole cohorts.
pub(crate) fn of_rank(rank: u16) -> usize {
    let rank = usize::from(rank);
    match rank {
        ..100 => 1 + rank / 10,
        100..500 => 11 + (rank - 100) / 25,
        500..2_500 => 27 + (rank - 500) / 100,
        _ => (47 + (rank - 2_500) / 250).min(COHORTS - 1),
    }
}
