//! How amounts add up. An amount is written like the values that it is added to: as a score, or else as text.

use node_protocol::{number, number::Float};
use smallvec::SmallVec;

use super::score::Score;
use crate::Shape;

/// A number as the value of a member.
pub type Amount = SmallVec<u8, 24>;

/// Returns the sum of two numbers of a collection; `None` if one is no number, or the sum cannot be a value.
pub fn add(shape: Shape, one: &[u8], other: &[u8]) -> Option<Amount> {
    if shape == Shape::SortedSet {
        let sum = Score::read(one) + Score::read(other);
        return (!sum.is_nan()).then(|| Amount::from(Score::new(sum).bytes()));
    }
    let whole = || number::parse_i64(one)?.checked_add(number::parse_i64(other)?);
    match whole() {
        Some(sum) => Some(text_of(sum)),
        None => Some(Float::parse(one)?.checked_add(Float::parse(other)?)?.to_string().as_bytes().into()),
    }
}

/// Returns one number of a collection less another; `None` as for [`add`].
pub fn subtract(shape: Shape, one: &[u8], other: &[u8]) -> Option<Amount> {
    let negated: Amount = match other {
        _ if shape == Shape::SortedSet => Score::new(-Score::read(other)).bytes().into(),
        [b'-', rest @ ..] => rest.into(),
        b"0" => other.into(),
        _ => [b"-", other.strip_prefix(b"+").unwrap_or(other)].concat().into(),
    };
    add(shape, one, &negated)
}

/// Returns a whole number as an amount.
#[inline]
pub(crate) fn text_of(whole: i64) -> Amount {
    Amount::from(itoa::Buffer::new().format(whole).as_bytes())
}

/// A running sum. Whole numbers become text only at the end.
pub(crate) enum Total {
    Nothing,
    Whole(i64),
    Other(Amount),
}

impl Total {
    /// Adds an amount, unless the two have no [sum](add).
    #[inline(always)]
    pub(crate) fn add(&mut self, shape: Shape, amount: &[u8]) {
        let whole = if shape == Shape::SortedSet { None } else { number::parse_i64(amount) };
        match (&mut *self, whole) {
            (Self::Nothing, Some(whole)) => *self = Self::Whole(whole),
            (Self::Whole(sum), Some(whole)) if sum.checked_add(whole).is_some() => *sum += whole,
            _ => self.add_other(shape, amount),
        }
    }

    fn add_other(&mut self, shape: Shape, amount: &[u8]) {
        let sum = std::mem::replace(self, Self::Nothing).amount().map(|sum| add(shape, &sum, amount).unwrap_or(sum));
        *self = Self::Other(sum.unwrap_or_else(|| Amount::from(amount)));
    }

    /// Returns the sum, if anything was added.
    #[inline]
    pub(crate) fn amount(self) -> Option<Amount> {
        match self {
            Self::Nothing => None,
            Self::Whole(sum) => Some(text_of(sum)),
            Self::Other(sum) => Some(sum),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Score, Shape, Total, add};

    #[test]
    fn total_is_the_sum_of_each_amount_in_turn() {
        let total = |amounts: &[&str]| {
            let mut total = Total::Nothing;
            amounts.iter().for_each(|amount| total.add(Shape::Hash, amount.as_bytes()));
            total.amount().map(|it| it.to_vec())
        };
        assert_eq!(total(&[]), None);
        assert_eq!(total(&["7", "-9", "0.5", "2"]), Some(b"0.5".into()));
        assert_eq!(total(&["9223372036854775807", "2", "-3"]), Some(b"9223372036854775806".into()));
        assert_eq!([total(&["text", "1"]), total(&["007"])], [Some(b"text".into()), Some(b"007".into())]);
    }

    #[test]
    fn text_adds_up_exactly_beyond_64_bits() {
        let sum = |one: &str, other: &str| add(Shape::Hash, one.as_bytes(), other.as_bytes()).map(|it| it.to_vec());
        assert_eq!(sum("9223372036854775807", "2"), Some(b"9223372036854775809".into()));
        assert_eq!(sum("0.1", "0.2"), Some(b"0.3".into()));
        assert_eq!((sum("a", "1"), sum("1e308", "1e308")), (None, None));
    }

    #[test]
    fn opposite_infinities_have_no_sum() {
        let sum = |one, other| add(Shape::SortedSet, Score::new(one).bytes(), Score::new(other).bytes());
        assert_eq!(sum(1.5, -4.0).as_deref().map(Score::read), Some(-2.5));
        assert_eq!(sum(f64::INFINITY, f64::NEG_INFINITY), None);
    }
}
