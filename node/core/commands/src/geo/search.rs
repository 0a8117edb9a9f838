//! Finds the members in an area: GEOSEARCH, GEOSEARCHSTORE, and the older GEORADIUS commands.
//!
//! Unless the client asks for an order, members come in that of their scores.

use node_protocol::resp::{Args, Reply};
use node_store::{
    Shape::SortedSet,
    View,
    types::{
        geo::{Area, Point},
        score::Score,
    },
};

use super::{parse_point, parse_unit, point_of, write_distance, write_point};
use crate::{Call, CommandError, Done, double, integer};

/// `GEORADIUS key longitude latitude radius unit [options]`
pub(crate) fn georadius(call: &mut Call<'_, '_, '_>) -> Done {
    search(call, Form::AroundPoint, true)
}

/// `GEORADIUS_RO key longitude latitude radius unit [options]`
pub(crate) fn georadius_ro(call: &mut Call<'_, '_, '_>) -> Done {
    search(call, Form::AroundPoint, false)
}

/// `GEORADIUSBYMEMBER key member radius unit [options]`
pub(crate) fn georadiusbymember(call: &mut Call<'_, '_, '_>) -> Done {
    search(call, Form::AroundMember, true)
}

/// `GEORADIUSBYMEMBER_RO key member radius unit [options]`
pub(crate) fn georadiusbymember_ro(call: &mut Call<'_, '_, '_>) -> Done {
    search(call, Form::AroundMember, false)
}

/// `GEOSEARCH key FROMMEMBER … | FROMLONLAT … BYRADIUS … | BYBOX … [options]`
pub(crate) fn geosearch(call: &mut Call<'_, '_, '_>) -> Done {
    search(call, Form::Named, false)
}

/// `GEOSEARCHSTORE destination source … [STOREDIST]`
pub(crate) fn geosearchstore(call: &mut Call<'_, '_, '_>) -> Done {
    search(call, Form::Named, true)
}

/// How a command names its centre and its area.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Form {
    AroundPoint,
    AroundMember,
    /// By options.
    Named,
}

#[derive(Clone, Copy)]
enum Centre<'a> {
    Point(Point),
    Member(&'a [u8]),
}

#[derive(Default)]
struct Query<'a> {
    centre: Option<Centre<'a>>,
    /// With the metres of its unit.
    area: Option<(Area, f64)>,
    /// Whether each member comes with its distance, its score and its place.
    with: [bool; 3],
    is_descending: Option<bool>,
    count: Option<usize>,
    /// Whether any members will do for the count, and not only the nearest ones.
    takes_any: bool,
    destination: Option<&'a [u8]>,
    stores_distances: bool,
}

struct Hit<'a> {
    name: &'a [u8],
    score: f64,
    /// In the unit of the query.
    distance: f64,
}

fn search(call: &mut Call<'_, '_, '_>, form: Form, may_store: bool) -> Done {
    let (keyspace, reply) = (&mut *call.keyspace, &mut *call.reply);
    let source = &call.args[1 + usize::from(form == Form::Named && may_store)];
    let query = Query::parse(call.args, form, may_store)?;
    let Some(destination) = query.destination else {
        return keyspace.with(source, |mut key| {
            query.write(&query.find(&key.read_collection(SortedSet)?)?, reply);
            Ok(())
        });
    };
    keyspace.hold([source, destination].into_iter());
    let copy =
        |hit: Hit<'_>| (hit.name.to_vec(), Score::new(if query.stores_distances { hit.distance } else { hit.score }));
    let members: Vec<_> = keyspace.with(source, |mut key| {
        Ok::<_, CommandError>(query.find(&key.read_collection(SortedSet)?)?.into_iter().map(copy).collect())
    })?;
    keyspace.with(destination, |mut key| {
        key.store_collection(SortedSet, if form == Form::Named { "geosearchstore" } else { "georadiusstore" }, |set| {
            members.iter().for_each(|(name, score)| _ = set.put(name, score.bytes()))
        })
    })?;
    reply.count(members.len());
    Ok(())
}

impl<'a> Query<'a> {
    fn parse(args: Args<'a>, form: Form, may_store: bool) -> Result<Self, CommandError> {
        let mut query = Self::default();
        let mut rest = args.from(match form {
            Form::AroundPoint => 2 + query.take_point(args.from(2))? + query.take_circle(args.from(4))?,
            Form::AroundMember => 2 + query.take_member(args.from(2)) + query.take_circle(args.from(3))?,
            Form::Named => 2 + usize::from(may_store),
        });
        query.destination = (form == Form::Named && may_store).then(|| args.get(1)).flatten();
        while let Some(option) = rest.get(0) {
            rest = rest.from(1 + query.take_option(option, rest.from(1), form == Form::Named, may_store)?);
        }
        let (command, refuse) = (String::from_utf8_lossy(&args[0]), |text| Err(CommandError::Composed(text)));
        if query.destination.is_some() && query.with.contains(&true) {
            let what = if form == Form::Named { "GEOSEARCHSTORE" } else { "STORE option in GEORADIUS" };
            refuse(format!("{what} is not compatible with WITHDIST, WITHHASH and WITHCOORD options"))
        } else if query.centre.is_none() {
            refuse(format!("exactly one of FROMMEMBER or FROMLONLAT can be specified for {command}"))
        } else if query.area.is_none() {
            refuse(format!("exactly one of BYRADIUS and BYBOX can be specified for {command}"))
        } else if query.takes_any && query.count.is_none() {
            Err(CommandError::Other("the ANY argument requires COUNT argument"))
        } else {
            Ok(query)
        }
    }

    /// Returns how many of the words after the option belong to it, as do the methods below.
    fn take_option(
        &mut self,
        option: &[u8],
        after: Args<'a>,
        is_named: bool,
        may_store: bool,
    ) -> Result<usize, CommandError> {
        let (centre, area) = (self.centre, self.area.map(|(area, _)| area));
        match (&*option.to_ascii_lowercase(), after.len(), is_named) {
            (b"withdist", ..) => self.with[0] = true,
            (b"withhash", ..) => self.with[1] = true,
            (b"withcoord", ..) => self.with[2] = true,
            (b"any", ..) => self.takes_any = true,
            (order @ (b"asc" | b"desc"), ..) => self.is_descending = Some(order == b"desc"),
            (b"count", 1.., _) => {
                let count = usize::try_from(integer(&after[0])?).ok().filter(|count| *count > 0);
                self.count = Some(count.ok_or(CommandError::Other("COUNT must be > 0"))?);
                return Ok(1);
            }
            (option @ (b"store" | b"storedist"), 1.., false) if may_store => {
                (self.destination, self.stores_distances) = (after.get(0), option == b"storedist");
                return Ok(1);
            }
            (b"storedist", _, true) if may_store => self.stores_distances = true,
            (b"frommember", 1.., true) if !matches!(centre, Some(Centre::Point(_))) => {
                return Ok(self.take_member(after));
            }
            (b"fromlonlat", 2.., true) if !matches!(centre, Some(Centre::Member(_))) => return self.take_point(after),
            (b"byradius", 2.., true) if !matches!(area, Some(Area::Rectangle(..))) => return self.take_circle(after),
            (b"bybox", 3.., true) if !matches!(area, Some(Area::Circle(_))) => return self.take_rectangle(after),
            _ => return Err(CommandError::Syntax),
        }
        Ok(0)
    }

    fn take_member(&mut self, words: Args<'a>) -> usize {
        self.centre = words.get(0).map(Centre::Member);
        1
    }

    fn take_point(&mut self, words: Args<'_>) -> Result<usize, CommandError> {
        self.centre = Some(Centre::Point(parse_point(&words[0], &words[1])?));
        Ok(2)
    }

    fn take_circle(&mut self, words: Args<'_>) -> Result<usize, CommandError> {
        let radius = double(&words[0]).ok_or(CommandError::Other("need numeric radius"))?;
        if radius < 0.0 {
            return Err(CommandError::Other("radius cannot be negative"));
        }
        self.area = Some(parse_unit(&words[1]).map(|unit| (Area::Circle(radius * unit), unit))?);
        Ok(2)
    }

    fn take_rectangle(&mut self, words: Args<'_>) -> Result<usize, CommandError> {
        let width = double(&words[0]).ok_or(CommandError::Other("need numeric width"))?;
        let height = double(&words[1]).ok_or(CommandError::Other("need numeric height"))?;
        if width.min(height) < 0.0 {
            return Err(CommandError::Other("height or width cannot be negative"));
        }
        self.area = Some(parse_unit(&words[2]).map(|unit| (Area::Rectangle(width * unit, height * unit), unit))?);
        Ok(3)
    }

    fn find<'v>(&self, set: &View<'v>) -> Result<Vec<Hit<'v>>, CommandError> {
        let Some((centre, (area, unit))) = self.centre.zip(self.area).filter(|_| !set.is_empty()) else {
            return Ok(Vec::new());
        };
        let centre = match centre {
            Centre::Point(point) => point,
            Centre::Member(name) => {
                point_of(set, name).ok_or(CommandError::Other("could not decode requested zset member"))?
            }
        };
        let candidates = area.scores(centre).flat_map(|scores| {
            let start = Score::number(scores.start as f64);
            let members = set.ascending(set.count_before(|number, _| number < start));
            members.map(|(name, value)| (name, Score::read(value))).take_while(move |it| it.1 < scores.end as f64)
        });
        let hits = candidates.filter_map(|(name, score)| {
            Some(Hit { name, score, distance: area.distance(centre, Point::of_score(score as u64))? / unit })
        });
        let count = self.count.unwrap_or(usize::MAX);
        let mut hits: Vec<_> = hits.take(if self.takes_any { count } else { usize::MAX }).collect();
        if let Some(is_descending) = self.is_descending.or((self.count.is_some() && !self.takes_any).then_some(false)) {
            let sign = if is_descending { -1.0 } else { 1.0 };
            hits.sort_by(|one, other| f64::total_cmp(&(sign * one.distance), &(sign * other.distance)));
        }
        hits.truncate(count);
        Ok(hits)
    }

    fn write(&self, hits: &[Hit<'_>], reply: &mut Reply<'_>) {
        let [with_distance, with_score, with_place] = self.with;
        reply.array(hits.len());
        for hit in hits {
            if self.with.contains(&true) {
                reply.array(1 + self.with.iter().filter(|is_wanted| **is_wanted).count());
            }
            reply.bulk(hit.name);
            if with_distance {
                write_distance(reply, hit.distance);
            }
            if with_score {
                reply.integer(hit.score as i64);
            }
            if with_place {
                write_point(reply, Point::of_score(hit.score as u64));
            }
        }
    }
}
