//! Sorted sets whose scores are [places](node_store::types::geo). This file has the commands on single members; [`search`]
//! has those on areas.

pub(super) mod search;

use node_protocol::resp::{ArgsBuf, Protocol, Reply};
use node_store::{
    Shape::SortedSet,
    View,
    types::{geo::Point, score::Score},
};

use super::{
    Call, CommandError, Done, double,
    members::{is, read},
    sorted_sets,
};

/// `GEOADD key [NX|XX] [CH] longitude latitude member [longitude latitude member …]`
pub(super) fn geoadd(call: &mut Call<'_, '_, '_>) -> Done {
    let options = call.args.from(2).iter().take_while(|word| ["nx", "xx", "ch"].iter().any(|name| is(word, name)));
    let has = |name| options.clone().any(|option| is(option, name));
    let start = 2 + options.clone().count();
    if !(call.args.len() - start).is_multiple_of(3) || has("nx") && has("xx") {
        return Err(CommandError::Syntax);
    }
    let mut request: ArgsBuf = call.args.until(start).iter().collect();
    for place in (start..call.args.len()).step_by(3).map(|index| call.args.from(index)) {
        request.push(itoa::Buffer::new().format(parse_point(&place[0], &place[1])?.score()).as_bytes());
        request.push(&place[2]);
    }
    sorted_sets::zadd(&mut Call { args: request.as_args(), keyspace: call.keyspace, reply: call.reply, ..*call })
}

/// `GEOPOS key [member …]`
pub(super) fn geopos(call: &mut Call<'_, '_, '_>) -> Done {
    for_each_member(call, |point, reply| match point {
        Some(point) => write_point(reply, point),
        None => reply.null_array(),
    })
}

/// `GEOHASH key [member …]`
pub(super) fn geohash(call: &mut Call<'_, '_, '_>) -> Done {
    for_each_member(call, |point, reply| reply.bulk_or_null(point.map(Point::geohash).as_ref().map(|hash| &hash[..])))
}

/// `GEODIST key member1 member2 [M|KM|FT|MI]`
pub(super) fn geodist(call: &mut Call<'_, '_, '_>) -> Done {
    let args = call.args;
    if args.len() > 5 {
        return Err(CommandError::Syntax);
    }
    let unit = args.get(4).map_or(Ok(1.0), parse_unit)?;
    read(call, SortedSet, |set, reply| match point_of(&set, &args[2]).zip(point_of(&set, &args[3])) {
        Some((one, other)) => write_distance(reply, one.distance(other) / unit),
        None => reply.null(),
    })
}

fn for_each_member(call: &mut Call<'_, '_, '_>, write: fn(Option<Point>, &mut Reply<'_>)) -> Done {
    let names = call.args.from(2);
    read(call, SortedSet, |set, reply| {
        reply.array(names.len());
        names.iter().for_each(|name| write(point_of(&set, name), reply));
    })
}

fn point_of(set: &View<'_>, name: &[u8]) -> Option<Point> {
    set.value(name).map(|value| Point::of_score(Score::read(value) as u64))
}

fn parse_point(longitude: &[u8], latitude: &[u8]) -> Result<Point, CommandError> {
    let (longitude, latitude) = double(longitude).zip(double(latitude)).ok_or(CommandError::NotAFloat)?;
    let invalid = || CommandError::Composed(format!("invalid longitude,latitude pair {longitude:.6},{latitude:.6}"));
    Some(Point { longitude, latitude }).filter(|point| point.is_valid()).ok_or_else(invalid)
}

/// Returns the metres of a unit.
fn parse_unit(word: &[u8]) -> Result<f64, CommandError> {
    let unit = [("m", 1.0), ("km", 1_000.0), ("ft", 0.3048), ("mi", 1_609.34)].into_iter().find(|it| is(word, it.0));
    Ok(unit.ok_or(CommandError::Other("unsupported unit provided. please use M, KM, FT, MI"))?.1)
}

fn write_distance(reply: &mut Reply<'_>, distance: f64) {
    reply.text(&format!("{distance:.4}"));
}

/// Writes coordinates with 17 decimals, as Redis 7 does.
fn write_point(reply: &mut Reply<'_>, point: Point) {
    reply.array(2);
    for text in [point.longitude, point.latitude].map(|degrees| format!("{degrees:.17}")) {
        let text = text.trim_end_matches('0').trim_end_matches('.');
        match reply.protocol() {
            Protocol::Resp2 => reply.text(text),
            Protocol::Resp3 => reply.raw(format!(",{text}\r\n").as_bytes()),
        }
    }
}
