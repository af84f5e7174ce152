//! `GEO` fields. The term of a point is its geohash, so a circle is a few ranges of postings. As in
//! Redis, a stored point lies in the middle of its cell, which is about half a metre wide.

use crate::shown;
use kv_redis::double;
use kv_redis::geohash::{self, LIMITS, Point, Shape};
use std::ops::RangeInclusive;

/// The area of a query such as `@place:[2.35 48.85 10 km]`.
#[derive(Debug)]
pub(crate) struct Circle {
    pub(crate) centre: Point,
    pub(crate) metres: f64,
}

/// Checks that a longitude and a latitude are on the map.
pub(crate) fn checked(point: Point) -> Result<Point, String> {
    match point[0].abs() <= LIMITS[0] && point[1].abs() <= LIMITS[1] {
        true => Ok(point),
        false => Err(format!(
            "Invalid geo coordinates: {}, {}",
            point[0], point[1]
        )),
    }
}

/// Parses a longitude and a latitude, with a comma or a space between them.
pub(crate) fn parse(text: &[u8]) -> Result<Point, String> {
    let number = |text: &[u8]| double::parse(text.trim_ascii());
    let middle = text
        .trim_ascii()
        .iter()
        .position(|byte| b", ".contains(byte));
    let point = middle.and_then(|middle| {
        let (east, north) = text.trim_ascii().split_at(middle);
        let north = north.trim_ascii_start();
        Some([
            number(east)?,
            number(north.strip_prefix(b",").unwrap_or(north))?,
        ])
    });
    checked(point.ok_or_else(|| format!("Invalid geo string: '{}'", shown(text)))?)
}

/// The term of a point. Terms sort like geohashes.
pub(crate) fn term(point: Point) -> [u8; 8] {
    (geohash::score(point) as u64).to_be_bytes()
}

impl Circle {
    pub(crate) fn contains(&self, term: &[u8]) -> bool {
        term.try_into().is_ok_and(|hash| {
            let point = geohash::point(u64::from_be_bytes(hash) as f64);
            geohash::distance(self.centre, point) <= self.metres
        })
    }

    /// Ranges of geohashes that have all its points.
    pub(crate) fn cover(&self) -> impl Iterator<Item = RangeInclusive<u64>> {
        let cells = Shape::Circle(self.metres).cover(self.centre).into_iter();
        cells.map(|cell| cell.start as u64..=cell.end as u64)
    }
}
