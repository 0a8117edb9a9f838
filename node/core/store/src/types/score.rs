//! The score of a sorted set, as the value of a member: a number whose order is that of the doubles.

use crate::number_of;

const SIGN: u64 = 1 << 63;

/// A score as it is stored.
#[derive(Clone, Copy, Debug)]
pub struct Score([u8; 8]);

impl Score {
    /// Encodes a double. Both zeros are one score.
    pub fn new(score: f64) -> Self {
        Self(Self::number(score).to_be_bytes())
    }

    /// Returns the number by which a score is ranked.
    pub fn number(score: f64) -> u64 {
        let bits = (score + 0.0).to_bits();
        if bits & SIGN == 0 { bits | SIGN } else { !bits }
    }

    /// Returns the value of the member. Small whole numbers take two or three bytes.
    pub fn bytes(&self) -> &[u8] {
        &self.0[..self.0.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1)]
    }

    /// Returns the double that the value of a member stands for.
    pub fn read(value: &[u8]) -> f64 {
        let number = number_of(value);
        f64::from_bits(if number & SIGN == 0 { !number } else { number & !SIGN })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{prop_assert_eq, proptest};

    use super::Score;

    proptest! {
        #[test]
        fn scores_keep_their_value_and_their_order(one: f64, other: f64, whole: i16) {
            for (one, other) in [(one, other), (whole.into(), one), (f64::INFINITY, one), (f64::NEG_INFINITY, -0.0)] {
                prop_assert_eq!(Score::read(Score::new(one).bytes()), one);
                prop_assert_eq!(Some(Score::new(one).bytes().cmp(Score::new(other).bytes())), one.partial_cmp(&other));
            }
        }
    }
}
