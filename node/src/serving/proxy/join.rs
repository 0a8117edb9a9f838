//! Joins the replies of several nodes to one request.
//!
//! The replies come from nodes of the same cluster. Still, a reply of an unexpected type causes an error for the
//! client, never a panic.

use node_protocol::resp::{Protocol, Reply, Value};

use super::{
    everyone, exec,
    plan::{Join, Request},
    upstream::UpstreamReply,
};

pub(super) const UNEXPECTED: &str = "ERR another node sent an unexpected type of reply";

/// The reply of a node has a type that does not fit the command.
#[derive(Debug)]
pub(super) struct Unexpected;

impl Request {
    /// Writes the reply, once each subrequest has its answer.
    pub(super) fn reply(&self, output: &mut Vec<u8>, protocol: Protocol) {
        if !self.answers {
            return;
        }
        let mut answers: Vec<&UpstreamReply> =
            self.subrequests.iter().filter_map(|subrequest| subrequest.answer.as_ref()).collect();
        self.leave_out_older(&mut answers);
        let is_error = |answer: &&&UpstreamReply| matches!(answer.value, Value::Error(_));
        match &self.join {
            Join::Transaction(joins) if !answers.iter().all(|answer| is_error(&answer)) => {
                let start = output.len();
                if exec::join(&self.subrequests, joins, output, protocol).is_none() {
                    output.truncate(start);
                    Reply::new(output, protocol).error(UNEXPECTED);
                }
                return;
            }
            Join::Known(reply) => return output.extend_from_slice(reply),
            Join::AnyDone => {
                let done = answers.iter().find(|answer| !is_error(answer)).or(answers.first());
                return output.extend_from_slice(done.map_or(&[], |answer| &answer.bytes));
            }
            _ => {}
        }
        if let Some(error) = answers.iter().find(|answer| matches!(answer.value, Value::Error(_))) {
            return output.extend_from_slice(&error.bytes);
        }
        // The client that closes its own connection is not among those that the nodes count.
        let itself = UpstreamReply { bytes: Vec::new(), value: Value::Integer(1) };
        answers.extend(self.closes.then_some(&itself));
        let start = output.len();
        if self.join.write(&answers, output, protocol).is_err() {
            output.truncate(start);
            Reply::new(output, protocol).error(UNEXPECTED);
        }
    }
}

impl Join {
    pub(super) fn write(
        &self,
        answers: &[&UpstreamReply],
        output: &mut Vec<u8>,
        protocol: Protocol,
    ) -> Result<(), Unexpected> {
        let first = answers.first().ok_or(Unexpected)?;
        let mut reply = Reply::new(output, protocol);
        match self {
            Self::One | Self::Same | Self::AnyDone | Self::Transaction(_) => reply.raw(&first.bytes),
            Self::Watched(_) => reply.ok(),
            Self::Known(known) => reply.raw(known),
            Self::All(known) => {
                let arrays = answers.iter().map(|answer| elements(&answer.value)).collect::<Result<Vec<_>, _>>()?;
                let is_one = |place| {
                    known.get(place) == Some(&true)
                        || arrays.iter().all(|array| array.get(place) == Some(&Value::Integer(1)))
                };
                reply.array(arrays[0].len());
                (0..arrays[0].len()).for_each(|place| reply.integer(i64::from(is_one(place))));
            }
            Self::Sum => reply.integer(integers(answers)?.iter().sum()),
            Self::Names => everyone::write_names(answers, &mut reply)?,
            Self::Counts => everyone::write_counts(answers, &mut reply)?,
            Self::Lags => everyone::write_lags(answers, &mut reply)?,
            Self::Lines => everyone::write_lines(answers, &mut reply)?,
            Self::Latest(count) => everyone::write_latest(answers, *count, &mut reply)?,
            Self::Waited(_) | Self::Surveyed(_) => return Err(Unexpected),
            Self::Tokens => {
                let tokens = answers.iter().map(|answer| match &answer.value {
                    Value::Bulk(token) => Ok(&token[..]),
                    _ => Err(Unexpected),
                });
                reply.bulk(&tokens.collect::<Result<Vec<_>, _>>()?.join(&b','));
            }
            Self::Places(places) => {
                let mut placed = Vec::new();
                for (places, answer) in places.iter().zip(answers) {
                    placed.extend(places.iter().zip(elements(&answer.value)?));
                }
                placed.sort_unstable_by_key(|(place, _)| **place);
                bulks(placed.into_iter().map(|(_, value)| value), &mut reply)?;
            }
        }
        Ok(())
    }
}

pub(super) fn elements(value: &Value) -> Result<&[Value], Unexpected> {
    if let Value::Array(elements) = value { Ok(elements) } else { Err(Unexpected) }
}

fn integers(answers: &[&UpstreamReply]) -> Result<Vec<i64>, Unexpected> {
    let integer =
        |answer: &&UpstreamReply| if let Value::Integer(number) = answer.value { Ok(number) } else { Err(Unexpected) };
    answers.iter().map(integer).collect()
}

/// Writes an array of bulk strings, nulls, integers and such arrays.
pub(super) fn bulks<'v>(values: impl Iterator<Item = &'v Value>, reply: &mut Reply<'_>) -> Result<(), Unexpected> {
    let (array, mut count) = (reply.begin_array(), 0);
    for value in values {
        match value {
            Value::Bulk(bytes) => reply.bulk(bytes),
            Value::Null => reply.null(),
            Value::Integer(number) => reply.integer(*number),
            Value::Array(values) => bulks(values.iter(), reply)?,
            _ => return Err(Unexpected),
        }
        count += 1;
    }
    reply.end_array(array, count);
    Ok(())
}
