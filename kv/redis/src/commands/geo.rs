//! Sorted sets whose scores are [places](crate::geohash).

use super::base::arguments::{Options, integer, syntax};
use super::base::context::{CommandResult, Cx, array, each, fail, float, float_or, is};
use super::base::executor::{Function, Revision};
use super::base::movable::Movable;
use super::base::operation::Level;
use super::base::row::{Command, command};
use super::sorted_ranges;
use super::sorted_sets::Adding;
use crate::Kind::SortedSet;
use crate::collection::Collection;
use crate::collection::sorted::scored;
use crate::collection::tree::ITEM_WORK;
use crate::geohash::{self, LIMITS, Point, Shape};
use crate::level::FURTHER_OPTIONS;
use crate::{Reply, double};
use bytes::Bytes;

/// The rows of this family.
#[rustfmt::skip]
pub(super) const COMMANDS: &[Command] = &[
    command("geoadd", -5, "write denyoom", (1, 1, 1), "write geo slow", "3.2.0", "geo", "Set the places of members")
        .like("7: G nx|xx|ch~ p,m+; G p,0|p,1+")
        .using(&["RW update"]).executed(Level(3), add),
    command("geodist", -4, "readonly", (1, 1, 1), "read geo slow", "3.2.0", "geo", "Return the distance between two members")
        .like("7: G m m km|mi?")
        .using(&["RO access"]).executed(Level(3), distance),
    command("geohash", -2, "readonly", (1, 1, 1), "read geo slow", "3.2.0", "geo", "Return the places of members as geohashes")
        .like("7: G m m")
        .using(&["RO access"])
        .executed(Level(3), |cx| places(cx, Reply::Null, |at| Reply::bulk(geohash::text(at)))),
    command("geopos", -2, "readonly", (1, 1, 1), "read geo slow", "3.2.0", "geo", "Return the places of members")
        .like("7: G m m")
        .using(&["RO access"]).executed(Level(3), |cx| places(cx, Reply::NullArray, coordinates)),
    command("georadius", -6, "write denyoom movablekeys", (1, 1, 1), "write geo slow", "3.2.0", "geo", "Find or store the members around a place")
        .like("7: G p 50|5000 km count 3 withhash?; G p 5000 km store,G|storedist,G")
        .using(&["RO access"]).movable("OW update", Movable::Stored(6)).returns_elements()
        .executed(Level(3), |cx| search(cx, Form::Point)),
    command("georadius_ro", -6, "readonly", (1, 1, 1), "read geo slow", "3.2.10", "geo", "GEORADIUS that stores nothing")
        .like("G p 5000 km asc withdist?")
        .using(&["RO access"]).executed(Level(3), |cx| search(cx, Form::Point)),
    command("georadiusbymember", -5, "write denyoom movablekeys", (1, 1, 1), "write geo slow", "3.2.0", "geo", "Find or store the members around a member")
        .like("G 0|1 5000 km asc withdist|store,G?")
        .using(&["RO access"]).movable("OW update", Movable::Stored(5)).returns_elements()
        .executed(Level(3), |cx| search(cx, Form::Member)),
    command("georadiusbymember_ro", -5, "readonly", (1, 1, 1), "read geo slow", "3.2.10", "geo", "GEORADIUSBYMEMBER that stores nothing")
        .like("G 0|1 5000 km desc withcoord?")
        .using(&["RO access"]).executed(Level(3), |cx| search(cx, Form::Member)),
    command("geosearch", -7, "readonly", (1, 1, 1), "read geo slow", "6.2.0", "geo", "Find the members in a circle or a box")
        .like("7: G fromlonlat,p byradius,900,km|bybox,3000,700,mi asc|desc withdist~ withcoord~")
        .using(&["RO access"])
        .revised(Level(3), |cx| search(cx, Form::Search), &[repeats(|cx| search_with(cx, Form::Search, true))]),
    command("geosearchstore", -8, "write denyoom", (1, 2, 1), "write geo slow", "6.2.0", "geo", "Store what GEOSEARCH finds")
        .like("G G fromlonlat,p byradius,9000,km asc count,3? storedist?").copies()
        .using(&["OW update", "RO access"])
        .revised(Level(3), |cx| search(cx, Form::Store), &[repeats(|cx| search_with(cx, Form::Store, true))]),
];

/// A search may name its centre, or its shape, several times in the same way. The last one counts.
const fn repeats(run: Function) -> Revision {
    Revision {
        level: Level(FURTHER_OPTIONS),
        needed_by: |args| {
            let is_repeated =
                |option: &&str| args.iter().filter(|word| is(word, option)).count() > 1;
            ["frommember", "fromlonlat", "byradius", "bybox"]
                .iter()
                .any(is_repeated)
                || args.iter().any(|word| is(word, "bypolygon"))
        },
        corrects: false,
        run,
    }
}

fn point(east: &[u8], north: &[u8]) -> CommandResult<Point> {
    let (east, north) = (float(east)?, float(north)?);
    match east.abs() <= LIMITS[0] && north.abs() <= LIMITS[1] {
        true => Ok([east, north]),
        false => fail(format!(
            "invalid longitude,latitude pair {east:.6},{north:.6}"
        )),
    }
}

/// Metres of a unit.
fn unit(name: &[u8]) -> CommandResult<f64> {
    let unknown = || fail("unsupported unit provided. please use M, KM, FT, MI");
    crate::geohash::unit(name).map_or_else(unknown, Ok)
}

fn coordinates(point: Point) -> Reply {
    array(point.map(|degrees| Reply::Double(double::fixed(degrees, 17))))
}

fn length(length: f64) -> Reply {
    Reply::bulk(format!("{length:.4}"))
}

fn place(set: &Collection<'_>, member: &[u8]) -> CommandResult<Option<Point>> {
    Ok(set.score(member)?.map(geohash::point))
}

fn add(cx: &Cx) -> CommandResult<Reply> {
    let (adding, rest) = Adding::parse(&cx.args[1..], false);
    let ((all @ [_, ..], []), false) = (rest.as_chunks(), adding.absent && adding.present) else {
        return syntax();
    };
    let members = all
        .iter()
        .map(|[east, north, member]| Ok((member, geohash::score(point(east, north)?))));
    adding.apply(cx, members.collect::<CommandResult<_>>()?)
}

fn places(cx: &Cx, absent: Reply, show: fn(Point) -> Reply) -> CommandResult<Reply> {
    let set = cx.open(SortedSet)?;
    each(&cx.args[1..], |member| {
        Ok(place(&set, member)?.map_or(absent.clone(), show))
    })
}

fn distance(cx: &Cx) -> CommandResult<Reply> {
    let unit = match &cx.args[3..] {
        [] => 1.0,
        [name] => unit(name)?,
        _ => return syntax(),
    };
    let set = cx.open(SortedSet)?;
    let both = place(&set, &cx.args[1])?.zip(place(&set, &cx.args[2])?);
    Ok(both.map_or(Reply::Null, |(one, other)| {
        length(geohash::distance(one, other) / unit)
    }))
}

/// The commands that search, by their first arguments.
#[derive(Clone, Copy, PartialEq)]
enum Form {
    Point,
    Member,
    Search,
    Store,
}

#[derive(Default)]
struct Search {
    centre: Option<Point>,
    /// With the metres of its unit.
    shape: Option<(Shape, f64)>,
    /// Its corners. The shape is then a circle around them.
    polygon: Vec<Point>,
    /// Distance, score, coordinates.
    with: [bool; 3],
    descending: Option<bool>,
    count: Option<usize>,
    any: bool,
    stores_distance: bool,
}

/// A member, its score and its distance.
type Found = (Bytes, f64, f64);

fn centre(
    set: &Collection<'_>,
    options: &mut Options<'_>,
    is_member: bool,
) -> CommandResult<Point> {
    if !is_member {
        return point(options.value()?, options.value()?);
    }
    match place(set, options.value()?)? {
        None if set.exists() => fail("could not decode requested zset member"),
        found => Ok(found.unwrap_or_default()),
    }
}

fn circle(options: &mut Options<'_>) -> CommandResult<(Shape, f64)> {
    let radius = float_or(options.value()?, "need numeric radius")?;
    if radius < 0.0 {
        return fail("radius cannot be negative");
    }
    unit(options.value()?).map(|unit| (Shape::Circle(radius * unit), unit))
}

fn rectangle(options: &mut Options<'_>) -> CommandResult<(Shape, f64)> {
    let width = float_or(options.value()?, "need numeric width")?;
    let height = float_or(options.value()?, "need numeric height")?;
    if width < 0.0 || height < 0.0 {
        return fail("height or width cannot be negative");
    }
    unit(options.value()?).map(|unit| (Shape::Box(width * unit, height * unit), unit))
}

impl Search {
    fn parse(
        cx: &Cx,
        form: Form,
        may_repeat: bool,
        set: &Collection<'_>,
        rest: &[Bytes],
    ) -> CommandResult<Search> {
        let mut given = Vec::new();
        let (options, mut search) = (&mut Options { rest }, Search::default());
        if matches!(form, Form::Point | Form::Member) {
            search.centre = Some(centre(set, options, form == Form::Member)?);
            search.shape = Some(circle(options)?);
        }
        while let Some(option) = options.next() {
            let is_repeated = may_repeat && given.contains(&option);
            if !given.contains(&option) {
                given.push(option.clone());
            }
            match (&option[..], options.rest.len()) {
                (b"withdist", _) => search.with[0] = true,
                (b"withhash", _) => search.with[1] = true,
                (b"withcoord", _) => search.with[2] = true,
                (b"any", _) => search.any = true,
                (b"asc" | b"desc", _) => search.descending = Some(option == b"desc"),
                (b"count", _) => match integer(options.value()?)? {
                    count @ 1.. => search.count = Some(count as usize),
                    _ => return fail("COUNT must be > 0"),
                },
                (b"storedist", _) if form == Form::Store => search.stores_distance = true,
                (b"store" | b"storedist", _) if cx.signature.movable.is_some() => {
                    search.stores_distance = options.value().map(|_| option == b"storedist")?;
                }
                (b"frommember" | b"fromlonlat", _) if search.centre.is_none() || is_repeated => {
                    search.centre = Some(centre(set, options, option == b"frommember")?);
                }
                (b"byradius", 2..) if search.shape.is_none() || is_repeated => {
                    search.shape = Some(circle(options)?)
                }
                (b"bypolygon", _)
                    if may_repeat && search.centre.is_none() && search.shape.is_none() =>
                {
                    let count = integer(options.value()?)?;
                    if count < 3 || count as usize > options.rest.len() / 2 {
                        return fail("GEOSEARCH BYPOLYGON must have at least 3 vertices");
                    }
                    for _ in 0..count {
                        search
                            .polygon
                            .push(point(options.value()?, options.value()?)?);
                    }
                    let (centre, circle) = Shape::around(&search.polygon);
                    (search.centre, search.shape) = (Some(centre), Some((circle, 1.0)));
                }
                (b"bybox", 3..) if search.shape.is_none() || is_repeated => {
                    search.shape = Some(rectangle(options)?)
                }
                _ => return syntax(),
            }
        }
        Ok(search)
    }

    fn find(&self, cx: &Cx, set: &Collection<'_>) -> CommandResult<Vec<Found>> {
        let lacks = |which| {
            Reply::error(format!(
                "exactly one of {which} can be specified for {}",
                cx.name()
            ))
        };
        let centre = self
            .centre
            .ok_or_else(|| lacks("FROMMEMBER or FROMLONLAT"))?;
        let (shape, unit) = self.shape.ok_or_else(|| lacks("BYRADIUS and BYBOX"))?;
        if self.any && self.count.is_none() {
            return fail("the ANY argument requires COUNT argument");
        }
        let (mut found, count) = (Vec::<Found>::new(), self.count.unwrap_or(usize::MAX));
        for scores in shape.cover(centre) {
            let ranks = set.rank(&[], scores.start)?..set.rank(&[], scores.end)?;
            set.index.each(ranks, false, &mut |item| {
                if self.any && found.len() == count {
                    return Ok(false);
                }
                let (member, score) = scored(item)?;
                let place = geohash::point(score);
                let is_inside =
                    |_: &f64| self.polygon.is_empty() || geohash::is_inside(&self.polygon, place);
                let metres = shape.reach(centre, place).filter(is_inside);
                found.extend(metres.map(|metres| (member, score, metres / unit)));
                cx.db
                    .spend(2 * ITEM_WORK + 16 * self.polygon.len() as u64)
                    .map(|()| true)
            })?;
        }
        match self.descending {
            Some(true) => found.sort_by(|a, b| b.2.total_cmp(&a.2)),
            None if self.any || self.count.is_none() => {}
            _ => found.sort_by(|a, b| a.2.total_cmp(&b.2)),
        }
        found.truncate(count);
        Ok(found)
    }

    fn shown(&self, member: Bytes, score: f64, distance: f64) -> Reply {
        if self.with == [false; 3] {
            return Reply::Bulk(member);
        }
        let parts = [
            Some(Reply::Bulk(member)),
            self.with[0].then(|| length(distance)),
            self.with[1].then_some(Reply::Integer(score as i64)),
            self.with[2].then(|| coordinates(geohash::point(score))),
        ];
        array(parts.into_iter().flatten())
    }
}

fn search(cx: &Cx, form: Form) -> CommandResult<Reply> {
    search_with(cx, form, false)
}

fn search_with(cx: &Cx, form: Form, may_repeat: bool) -> CommandResult<Reply> {
    let (target, args, name, event) = match form {
        Form::Store => (cx.args.first(), &cx.args[1..], "GEOSEARCHSTORE", cx.name()),
        _ => (
            cx.movable_keys().first(),
            cx.args,
            "STORE option in GEORADIUS",
            "georadiusstore",
        ),
    };
    let set = Collection::open(cx.db, &args[0], SortedSet)?;
    let search = Search::parse(cx, form, may_repeat, &set, &args[1..])?;
    if target.is_some() && search.with.contains(&true) {
        return fail(format!(
            "{name} is not compatible with WITHDIST, WITHHASH and WITHCOORD options"
        ));
    }
    let found = search.find(cx, &set)?.into_iter();
    let Some(target) = target else {
        return Ok(array(found.map(|(member, score, distance)| {
            search.shown(member, score, distance)
        })));
    };
    let kept = found.map(|(member, score, distance)| {
        (
            member,
            if search.stores_distance {
                distance
            } else {
                score
            },
        )
    });
    sorted_ranges::store(cx, target, &kept.collect::<Vec<_>>(), event)
}
