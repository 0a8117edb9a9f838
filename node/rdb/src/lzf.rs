//! Decompresses LZF: runs of literal bytes, and references to earlier output by length and distance.

/// The most output for one byte of input: a reference of 3 bytes repeats up to 264.
const RATIO_MAX: usize = 88;

/// Returns `None` unless the result has exactly this length.
pub(crate) fn decompress(mut compressed: &[u8], length: usize) -> Option<Vec<u8>> {
    let mut output = Vec::with_capacity(length.min(compressed.len().saturating_mul(RATIO_MAX)));
    while let Some(&control) = compressed.split_off_first() {
        let control = usize::from(control);
        if control < 32 {
            output.extend_from_slice(compressed.split_off(..=control)?);
        } else {
            let mut count = 2 + (control >> 5);
            if count == 9 {
                count += usize::from(*compressed.split_off_first()?);
            }
            let distance = ((control & 0x1f) << 8 | usize::from(*compressed.split_off_first()?)) + 1;
            let start = output.len().checked_sub(distance)?;
            // A reference may overlap its own output.
            while count > 0 {
                let step = count.min(output.len() - start);
                output.extend_from_within(start..start + step);
                count -= step;
            }
        }
        if output.len() > length {
            return None;
        }
    }
    (output.len() == length).then_some(output)
}
