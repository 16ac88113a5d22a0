//! Converts between the weights of Nacos's and Consul's clients and those of nodes.
//!
//! A client's weight 1 is a node's weight 100. Clients have the larger range, so if the heaviest node of a namespace exceeds
//! ours, all are scaled down by the same factor.

use kenger_api::adapter::Result;
use kenger_types::limits::WEIGHT_DEFAULT;
use kenger_types::{ApiError, Weight};
use serde::{Deserialize, Serialize};

pub(crate) const SCALE: u32 = WEIGHT_DEFAULT as u32;

/// A weight as a client has registered it, in hundredths.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct ClientWeight(pub(crate) u32);

impl ClientWeight {
    /// A positive weight stays positive.
    pub(crate) fn new(field: &str, weight: f64, max: u16) -> Result<Self> {
        if !(0.0..=f64::from(max)).contains(&weight) {
            return Err(ApiError::invalid(field, format!("{weight} is not from 0 to {max}")));
        }
        Ok(Self(((weight * f64::from(SCALE)).round() as u32).max((weight > 0.0).into())))
    }

    pub(crate) fn get(self) -> f64 {
        f64::from(self.0) / f64::from(SCALE)
    }

    /// Returns the node's weight on the scale on which `reference` has `its_weight`. A positive weight stays positive.
    pub(crate) fn beside(self, reference: Self, its_weight: Weight) -> Weight {
        let reference = i64::from(reference.0.max(1));
        let scaled = (i64::from(self.0) * i64::from(its_weight.get()) + reference / 2) / reference;
        Weight::try_from(scaled.max((self.0 > 0).into())).unwrap_or(Weight::MAX)
    }
}

impl From<Weight> for ClientWeight {
    fn from(weight: Weight) -> Self {
        Self(weight.get().into())
    }
}

/// Multiplies the weights by the smallest factor that makes all whole numbers, because many clients truncate them.
pub(crate) fn whole_numbers(weights: &[ClientWeight]) -> impl Iterator<Item = u32> {
    let divides_all = |unit: &u32| {
        SCALE.is_multiple_of(*unit) && weights.iter().all(|weight| weight.0.is_multiple_of(*unit))
    };
    let unit = (1..=SCALE).rev().find(divides_all).unwrap_or(1);
    weights.iter().map(move |weight| weight.0 / unit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn weights_are_scaled_and_bounded() {
        let scaled = |value, heaviest| {
            ClientWeight::new("weight", value, 10_000)
                .ok()
                .map(|it| it.beside(ClientWeight(heaviest), Weight::MAX).get())
        };
        assert_eq!(
            [0.0, 0.001, 0.29, 1.0, 100.0].map(|it| scaled(it, 10_000)),
            [0, 1, 29, 100, 10_000].map(Some)
        );
        assert_eq!([0.0, 0.01, 1.0, 500.0].map(|it| scaled(it, 50_000)), [0, 1, 20, 10_000].map(Some));
        assert_eq!([-1.0, 10_000.1, f64::NAN, f64::INFINITY].map(|it| scaled(it, 10_000)), [None; 4]);
    }
}
