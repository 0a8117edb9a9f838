//! Places on the earth, as the scores of a sorted set. Scores and distances are those of Redis.
//!
//! A score has 26 bits of the longitude and 26 of the latitude in turns. So a *cell*, the places whose first bits are
//! equal, is a range of scores.

use std::{collections::BTreeSet, f64::consts::FRAC_PI_2, ops::Range};

const BITS: u32 = 26;
const LONGITUDE_MAX: f64 = 180.0;
/// The end of the square Mercator map.
const LATITUDE_MAX: f64 = 85.051_128_78;
/// In metres.
const EARTH_RADIUS: f64 = 6_372_797.560_856;

/// A place, in degrees.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Point {
    /// Towards the east.
    pub longitude: f64,
    /// Towards the north.
    pub latitude: f64,
}

/// The surroundings of a place, in metres.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Area {
    /// With this radius.
    Circle(f64),
    /// With this width and this height.
    Rectangle(f64, f64),
}

impl Point {
    /// Returns whether the place is on the map.
    pub fn is_valid(self) -> bool {
        self.longitude.abs() <= LONGITUDE_MAX && self.latitude.abs() <= LATITUDE_MAX
    }

    /// Returns the score.
    pub fn score(self) -> u64 {
        interleave(step_of(self.longitude, LONGITUDE_MAX), step_of(self.latitude, LATITUDE_MAX))
    }

    /// Returns the middle of the places that have a score.
    pub fn of_score(score: u64) -> Self {
        let middle = |bits: u64, most: f64| {
            let step = (0..u32::BITS).fold(0, |step, bit| step | (bits >> (2 * bit) & 1) << bit);
            let edge = |step: u64| step as f64 / f64::from(1 << BITS) * (2.0 * most) - most;
            edge(step).midpoint(edge(step + 1)).min(most)
        };
        Self { longitude: middle(score >> 1, LONGITUDE_MAX), latitude: middle(score, LATITUDE_MAX) }
    }

    /// Returns the standard geohash. Its last letter is beyond the precision of a score.
    pub fn geohash(self) -> [u8; 11] {
        let bits = interleave(step_of(self.longitude, LONGITUDE_MAX), step_of(self.latitude, 90.0)) >> 2 << 5;
        std::array::from_fn(|at| b"0123456789bcdefghjkmnpqrstuvwxyz"[(bits >> (50 - 5 * at)) as usize % 32])
    }

    /// Returns the distance on a sphere, in metres.
    pub fn distance(self, other: Self) -> f64 {
        let [from, to] = [self.latitude, other.latitude].map(f64::to_radians);
        let across = ((other.longitude.to_radians() - self.longitude.to_radians()) / 2.0).sin();
        if across == 0.0 {
            return EARTH_RADIUS * (to - from).abs();
        }
        let along = ((to - from) / 2.0).sin();
        2.0 * EARTH_RADIUS * (along * along + from.cos() * to.cos() * across * across).sqrt().min(1.0).asin()
    }
}

impl Area {
    /// Returns the distance of a place from the centre, if the place is inside.
    pub fn distance(self, centre: Point, point: Point) -> Option<f64> {
        let corner = Point { longitude: centre.longitude, ..point };
        match self {
            Self::Circle(radius) => Some(centre.distance(point)).filter(|distance| *distance <= radius),
            Self::Rectangle(width, height) => {
                let is_inside = centre.distance(corner) <= height / 2.0 && point.distance(corner) <= width / 2.0;
                is_inside.then(|| centre.distance(point))
            }
        }
    }

    /// Returns ascending ranges of scores that contain all places inside: at most 25 cells.
    pub fn scores(self, centre: Point) -> impl Iterator<Item = Range<u64>> {
        let (sideways, upwards) = match self {
            Self::Circle(radius) => (radius, radius),
            Self::Rectangle(width, height) => (width / 2.0, height / 2.0),
        };
        let latitudes = (upwards / EARTH_RADIUS).to_degrees();
        // Meridians are closest together at the edge that is next to a pole.
        let narrowing = (centre.latitude.abs() + latitudes).min(LATITUDE_MAX).to_radians().cos();
        let sine = (sideways / (2.0 * EARTH_RADIUS)).min(FRAC_PI_2).sin() / narrowing;
        let longitudes = 2.0 * sine.min(1.0).asin().to_degrees();
        // One more step on each side makes up for rounding.
        let around = |middle, reach, most| (steps(middle - reach, most) - 1, steps(middle + reach, most) + 1);
        let ((west, east), (south, north)) = (
            around(centre.longitude, longitudes, LONGITUDE_MAX),
            around(centre.latitude, latitudes.min(180.0), LATITUDE_MAX),
        );
        let (south, north) = (south.max(0), north.min((1 << BITS) - 1));
        let shift = (east - west).max(north - south).ilog2().saturating_sub(1).min(BITS);
        let columns = (west >> shift..=east >> shift).map(|column| (column << shift).rem_euclid(1 << BITS));
        let corners =
            columns.flat_map(|x| (south >> shift..=north >> shift).map(move |row| interleave(x, row << shift)));
        corners.collect::<BTreeSet<_>>().into_iter().map(move |start| start..start + (1 << (2 * shift)))
    }
}

/// Returns how many steps a coordinate lies from the least one. It may lie outside the map.
fn steps(degrees: f64, most: f64) -> i64 {
    ((degrees + most) / (2.0 * most) * f64::from(1 << BITS)).floor() as i64
}

/// The far edge of the map belongs to the last step, so that searches find it.
fn step_of(degrees: f64, most: f64) -> i64 {
    steps(degrees, most).min((1 << BITS) - 1)
}

fn interleave(longitude: i64, latitude: i64) -> u64 {
    (0..BITS).fold(0, |score, bit| score | ((longitude >> bit & 1) << 1 | latitude >> bit & 1) << (2 * bit)) as u64
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{Strategy, prop_assert, prop_oneof, proptest};

    use super::{Area, LATITUDE_MAX, Point};

    fn points() -> impl Strategy<Value = Point> {
        let near_edges = |most: f64| prop_oneof![-most..=most, most - 0.01..=most, -most..0.01 - most, -0.001..0.001];
        (near_edges(180.0), near_edges(LATITUDE_MAX)).prop_map(|(longitude, latitude)| Point { longitude, latitude })
    }

    proptest! {
        #[test]
        fn search_covers_a_place_at_the_edge_of_its_area(centre in points(), place in points()) {
            let (score, point) = (place.score(), Point::of_score(place.score()));
            prop_assert!(place.distance(point) < 0.5);
            let corner = Point { longitude: centre.longitude, ..point };
            let rectangle = Area::Rectangle(2.0 * point.distance(corner), 2.0 * centre.distance(corner));
            for area in [Area::Circle(centre.distance(point)), rectangle, Area::Circle(f64::INFINITY)] {
                prop_assert!(area.distance(centre, point).is_some() && area.scores(centre).count() <= 25);
                prop_assert!(area.scores(centre).filter(|scores| scores.contains(&score)).count() == 1, "{area:?}");
            }
        }
    }
}
