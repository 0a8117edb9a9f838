//! LCS: the longest common subsequence of two strings.

use std::ops::Range;

use super::{Call, CommandError, Done, integer, members::is};

/// A run of bytes that both strings have: where it lies in each.
type Match = [Range<usize>; 2];

/// `LCS key1 key2 [LEN] [IDX] [MINMATCHLEN length] [WITHMATCHLEN]`
pub(super) fn lcs(call: &mut Call<'_, '_, '_>) -> Done {
    let [one, other] = copy_both(call)?;
    let (mut wants_length, mut wants_places, mut wants_match_lengths, mut least) = (false, false, false, 0);
    let mut options = call.args.from(3).iter();
    while let Some(option) = options.next() {
        match option {
            _ if is(option, "len") => wants_length = true,
            _ if is(option, "idx") => wants_places = true,
            _ if is(option, "withmatchlen") => wants_match_lengths = true,
            _ if is(option, "minmatchlen") => least = integer(options.next().ok_or(CommandError::Syntax)?)?,
            _ => return Err(CommandError::Syntax),
        }
    }
    if wants_length && wants_places {
        return Err(CommandError::Other("If you want both the length and indexes, please just use IDX."));
    }
    // The limit of Redis, whose table takes four bytes for each pair. It also bounds the time.
    if (one.len() + 1).saturating_mul(other.len() + 1) > call.value_bytes_max / 4 {
        return Err(CommandError::Other("Insufficient memory, transient memory for LCS exceeds proto-max-bulk-len"));
    }
    let (mut matches, reply) = (matches(&one, &other), &mut *call.reply);
    let common: Vec<_> = matches.iter().rev().flat_map(|[here, _]| &one[here.clone()]).copied().collect();
    if wants_length {
        reply.count(common.len());
    } else if wants_places {
        matches.retain(|[here, _]| here.len() as i64 >= least);
        reply.map(2);
        reply.text("matches");
        reply.array(matches.len());
        for places in matches {
            reply.array(2 + usize::from(wants_match_lengths));
            for place in &places {
                reply.array(2);
                reply.count(place.start);
                reply.count(place.end - 1);
            }
            if wants_match_lengths {
                reply.count(places[0].len());
            }
        }
        reply.text("len");
        reply.count(common.len());
    } else {
        reply.bulk(&common);
    }
    Ok(())
}

/// Copies the values, so that their stripes are free during the search.
fn copy_both(call: &mut Call<'_, '_, '_>) -> Result<[Vec<u8>; 2], CommandError> {
    let (keys, was_holding) = ([&call.args[1], &call.args[2]], call.keyspace.is_holding());
    call.keyspace.hold(keys.into_iter());
    let copy = |key| call.keyspace.with(key, |mut key| Some(key.read_string().ok()?.map(|it| it.value.to_vec())));
    let [Some(one), Some(other)] = keys.map(copy) else {
        return Err(CommandError::Other("The specified keys must contain string values"));
    };
    if !was_holding {
        call.keyspace.release();
    }
    Ok([one, other].map(Option::unwrap_or_default))
}

/// Returns the runs of a longest common subsequence, the last one first.
fn matches(one: &[u8], other: &[u8]) -> Vec<Match> {
    // One bit for each pair of ends: whether leaving out the last byte of `one` is better than that of `other`.
    let (mut skips, mut lengths) = (vec![0_u8; (one.len() * other.len()).div_ceil(8)], vec![0_u32; other.len()]);
    for (row, byte) in one.iter().enumerate() {
        let (mut diagonal, mut left) = (0, 0);
        for (pair, (length, other)) in (row * other.len()..).zip(lengths.iter_mut().zip(other)) {
            skips[pair / 8] |= u8::from(*length > left) << (pair % 8);
            left = if byte == other { diagonal + 1 } else { left.max(*length) };
            diagonal = std::mem::replace(length, left);
        }
    }
    let (mut row, mut column, mut matches) = (one.len(), other.len(), Vec::new());
    while row > 0 && column > 0 {
        let run = one[..row].iter().rev().zip(other[..column].iter().rev()).take_while(|(a, b)| a == b).count();
        let pair = (row - 1) * other.len() + column - 1;
        if run > 0 {
            matches.push([row - run..row, column - run..column]);
            (row, column) = (row - run, column - run);
        } else if skips[pair / 8] >> (pair % 8) & 1 == 1 {
            row -= 1;
        } else {
            column -= 1;
        }
    }
    matches
}
