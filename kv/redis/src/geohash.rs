//! Places on the earth as scores: 26 bits of each coordinate, interleaved. The functions of `libm`
//! give every member the same bits, which those of the system do not.

use libm::{asin, atan2, cos, hypot, sin};
use std::ops::Range;

const BITS: u32 = 26;
/// The highest longitude and latitude: the square of the Mercator projection.
pub const LIMITS: [f64; 2] = [180.0, 85.051_128_78];
/// The radius of the earth that Redis uses, metres.
const EARTH: f64 = 6_372_797.560_856;

/// Longitude and latitude, degrees.
pub type Point = [f64; 2];

/// The metres of a unit of length, whose name may be in any case.
pub fn unit(name: &[u8]) -> Option<f64> {
    match &name.to_ascii_lowercase()[..] {
        b"m" => Some(1.0),
        b"km" => Some(1000.0),
        b"ft" => Some(0.3048),
        b"mi" => Some(1609.34),
        _ => None,
    }
}

/// The number of the cell of a coordinate. Outside of its limit it lies outside of the grid.
fn cell(degrees: f64, limit: f64, bits: u32) -> i64 {
    ((degrees + limit) / (2.0 * limit) * f64::from(1 << bits)).floor() as i64
}

fn interleave([east, north]: [i64; 2]) -> u64 {
    (0..=BITS)
        .map(|bit| ((east >> bit & 1) << 1 | north >> bit & 1) << (2 * bit))
        .sum::<i64>() as u64
}

fn encode(point: Point, limits: Point) -> u64 {
    interleave([0, 1].map(|axis| cell(point[axis], limits[axis], BITS).min((1 << BITS) - 1)))
}

/// The score of a point that is within the [`LIMITS`].
pub fn score(point: Point) -> f64 {
    encode(point, LIMITS) as f64
}

/// The middle of the cell of a score.
pub fn point(score: f64) -> Point {
    [0, 1].map(|axis| {
        let bits = score as u64 >> (1 - axis);
        let (cell, limit) = (
            (0..32)
                .map(|bit| (bits >> (2 * bit) & 1) << bit)
                .sum::<u64>(),
            LIMITS[axis],
        );
        let edge = |cell: u64| -limit + cell as f64 / f64::from(1 << BITS) * (2.0 * limit);
        ((edge(cell) + edge(cell + 1)) / 2.0).clamp(-limit, limit)
    })
}

/// The standard geohash, whose eleventh digit is always 0 here.
pub(crate) fn text(point: Point) -> Vec<u8> {
    let bits = encode(point, [180.0, 90.0]) >> 2 << 5;
    let digit =
        |place: u64| b"0123456789bcdefghjkmnpqrstuvwxyz"[(bits >> (5 * place) & 31) as usize];
    (0..11).rev().map(digit).collect()
}

/// Metres on a great circle.
pub fn distance(one: Point, other: Point) -> f64 {
    let ([east, north], [to_east, to_north]) =
        (one.map(f64::to_radians), other.map(f64::to_radians));
    let (across, along) = (sin((to_east - east) / 2.0), sin((to_north - north) / 2.0));
    if across == 0.0 {
        return EARTH * (to_north - north).abs();
    }
    2.0 * EARTH
        * asin(
            (along * along + cos(north) * cos(to_north) * across * across)
                .sqrt()
                .min(1.0),
        )
}

/// What is searched around a point, metres.
#[derive(Clone, Copy)]
pub enum Shape {
    /// The radius.
    Circle(f64),
    /// Width and height.
    Box(f64, f64),
}

/// Whether a point lies within a polygon whose sides are straight in degrees.
pub(crate) fn is_inside(corners: &[Point], [east, north]: Point) -> bool {
    let sides = corners.iter().zip(corners.iter().cycle().skip(1));
    let crossed = sides.filter(|([x, y], [to_x, to_y])| {
        (*y > north) != (*to_y > north) && east < (to_x - x) * (north - y) / (to_y - y) + x
    });
    crossed.count() % 2 == 1
}

impl Shape {
    /// The centre of a polygon, and a circle around that which has all of it.
    pub(crate) fn around(corners: &[Point]) -> (Point, Shape) {
        let add = |[x, y, z]: [f64; 3], corner: &Point| {
            let [east, north] = corner.map(f64::to_radians);
            [
                x + cos(north) * cos(east),
                y + cos(north) * sin(east),
                z + sin(north),
            ]
        };
        let [x, y, z] = corners.iter().fold([0.0; 3], add);
        let centre = [atan2(y, x), atan2(z, hypot(x, y))].map(f64::to_degrees);
        // No way is longer than that along the meridian and then along the equator.
        let way = |corner: &Point| (corner[0] - centre[0]).abs() + (corner[1] - centre[1]).abs();
        let degrees = corners.iter().map(way).fold(0.0, f64::max);
        (centre, Shape::Circle(EARTH * degrees.to_radians()))
    }

    /// The distance of a point that lies within it.
    pub(crate) fn reach(self, centre: Point, point: Point) -> Option<f64> {
        let (metres, corner) = (distance(centre, point), [centre[0], point[1]]);
        let is_within = match self {
            Shape::Circle(radius) => metres <= radius,
            Shape::Box(width, height) => {
                distance(centre, corner) <= height / 2.0 && distance(corner, point) <= width / 2.0
            }
        };
        is_within.then_some(metres)
    }

    /// Ranges of scores that have all its points: at most nine cells, that of the centre first.
    pub fn cover(self, centre: Point) -> Vec<Range<f64>> {
        let [across, along] = match self {
            Shape::Circle(radius) => [radius / EARTH; 2],
            Shape::Box(width, height) => [width, height].map(|side| side / 2.0 / EARTH),
        };
        // Meridians are closest at the edge that is nearest to a pole.
        let edge = (centre[1].abs() + along.to_degrees())
            .min(LIMITS[1])
            .to_radians();
        let across = 2.0 * asin((across / 2.0 / cos(edge)).min(1.0));
        let extent = [across, along].map(f64::to_degrees);
        let fits = |bits: &u32| {
            (0..2).all(|axis| extent[axis] * f64::from(1 << bits) < 2.0 * LIMITS[axis])
        };
        let bits = (1..=BITS).rev().find(fits).unwrap_or(1);
        let [columns, rows] = [0, 1].map(|axis| {
            let offsets =
                [0.0, extent[axis], -extent[axis]].map(|by| by.clamp(-LIMITS[axis], LIMITS[axis]));
            offsets.map(|by| cell(centre[axis] + by, LIMITS[axis], bits).rem_euclid(1 << bits))
        });
        let (mut ranges, shift) = (Vec::new(), 2 * (BITS - bits));
        for hash in columns
            .into_iter()
            .flat_map(|east| rows.map(|north| interleave([east, north])))
        {
            let range = (hash << shift) as f64..((hash + 1) << shift) as f64;
            if !ranges.contains(&range) {
                ranges.push(range);
            }
        }
        ranges
    }
}
