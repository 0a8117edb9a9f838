//! The steps of a lookup that plain Rust makes slow or cannot name, with portable forms for other processors.

/// Bytes of a cache line.
pub(super) const LINE: usize = 64;

/// A value that is written often, in cache lines of its own. Processors load lines in pairs.
#[derive(Debug, Default)]
#[repr(align(128))]
pub(crate) struct Apart<T>(pub(crate) T);

impl<T> std::ops::Deref for Apart<T> {
    type Target = T;

    #[inline(always)]
    fn deref(&self) -> &T {
        &self.0
    }
}

/// Begins to load the cache line of a value, and does not wait for it.
#[inline(always)]
pub(super) fn prefetch<T: Copy>(value: &T) {
    #[cfg(target_arch = "x86_64")]
    safe_arch::prefetch_t0(value);
    #[cfg(not(target_arch = "x86_64"))]
    std::hint::black_box(*value);
}

/// Compares two keys. Those of 8 to 32 bytes need no call.
#[inline(always)]
pub(super) fn same_key(one: &[u8], other: &[u8]) -> bool {
    one.len() == other.len()
        && same_ends::<16>(one, other).or_else(|| same_ends::<8>(one, other)).unwrap_or_else(|| one == other)
}

/// Compares the first and the last `N` bytes. Returns `None` unless these are all bytes.
#[inline(always)]
fn same_ends<const N: usize>(one: &[u8], other: &[u8]) -> Option<bool> {
    let ends = |bytes: &[u8]| Some((*bytes.first_chunk::<N>()?, *bytes.last_chunk::<N>()?));
    let (one, other) = (ends(one).filter(|_| one.len() <= 2 * N)?, ends(other)?);
    Some((one.0 == other.0) & (one.1 == other.1))
}

/// Returns one bit for each of `bytes`, from the lowest: whether it equals `wanted`.
#[inline(always)]
pub(super) fn equal_bytes(bytes: [u8; 16], wanted: u8) -> u32 {
    #[cfg(target_arch = "x86_64")]
    {
        use safe_arch::{cmp_eq_mask_i8_m128i, move_mask_i8_m128i, set_splat_i8_m128i};
        move_mask_i8_m128i(cmp_eq_mask_i8_m128i(bytes.into(), set_splat_i8_m128i(wanted.cast_signed()))).cast_unsigned()
    }
    #[cfg(not(target_arch = "x86_64"))]
    equal_bytes_in_words(bytes, wanted)
}

#[cfg(any(test, not(target_arch = "x86_64")))]
#[inline(always)]
fn equal_bytes_in_words(bytes: [u8; 16], wanted: u8) -> u32 {
    const LOW_BITS: u64 = u64::from_le_bytes([0x7f; 8]);
    let zero_bytes = |word: u64| {
        // The top bit of each zero byte. The product gathers these bits in the top byte.
        let tops = !(((word & LOW_BITS) + LOW_BITS) | word | LOW_BITS);
        ((tops >> 7).wrapping_mul(0x0102_0408_1020_4080) >> 56) as u32
    };
    let differing = u128::from_le_bytes(bytes) ^ u128::from_le_bytes([wanted; 16]);
    zero_bytes(differing as u64) | zero_bytes((differing >> 64) as u64) << 8
}

#[cfg(test)]
mod tests {
    use proptest::{array::uniform16, prop_assert_eq, proptest, sample::select};

    const EDGES: &[u8] = &[0, 1, 0x7f, 0x80, 0x81, 0xff];

    #[test]
    fn keys_differ_by_any_byte_and_by_their_length() {
        for length in 0..40 {
            let key = vec![7; length];
            assert!(super::same_key(&key, &key.clone()) && !super::same_key(&key, &vec![7; length + 1]));
            for at in 0..length {
                let mut other = key.clone();
                other[at] = 8;
                assert!(!super::same_key(&key, &other), "byte {at} of {length}");
            }
        }
    }

    proptest! {
        #[test]
        fn both_forms_find_exactly_the_equal_bytes(bytes in uniform16(select(EDGES)), wanted in select(EDGES)) {
            let expected: u32 = (0..16).filter(|at| bytes[*at] == wanted).map(|at| 1 << at).sum();
            prop_assert_eq!(super::equal_bytes(bytes, wanted), expected);
            prop_assert_eq!(super::equal_bytes_in_words(bytes, wanted), expected);
        }
    }
}
