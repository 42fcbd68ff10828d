//! The JSON of a report's rows. It is kept for further pages, and is therefore compressed in blocks.

use std::io;
use std::ops::Range;

use serde::Serialize;
use snap::raw::{Decoder, Encoder, max_compress_len};

/// The text in each block but the last.
const BLOCK_BYTES: usize = 32 << 10;

/// All rows, each followed by a comma.
pub(crate) struct Text {
    blocks: Vec<Vec<u8>>,
    /// The start of each row, and the end of the last.
    pub(crate) offsets: Vec<usize>,
}

impl Text {
    pub(crate) fn of<R: Serialize>(rows: Vec<R>) -> io::Result<Self> {
        let (mut encoder, mut buffer) = (Encoder::new(), vec![0_u8; max_compress_len(BLOCK_BYTES)]);
        let mut compress = |text: &[u8]| encoder.compress(text, &mut buffer).map(|len| buffer[..len].to_vec());
        let (mut blocks, mut open, mut offsets) = (Vec::new(), Vec::<u8>::new(), Vec::with_capacity(rows.len() + 1));
        offsets.push(0);
        for row in rows {
            serde_json::to_writer(&mut open, &row)?;
            open.push(b',');
            offsets.push(blocks.len() * BLOCK_BYTES + open.len());
            while open.len() >= BLOCK_BYTES {
                blocks.push(compress(&open[..BLOCK_BYTES])?);
                open.drain(..BLOCK_BYTES);
            }
        }
        blocks.push(compress(&open)?);
        Ok(Self { blocks, offsets })
    }

    /// The size without compression.
    pub(crate) fn bytes(&self) -> usize {
        self.offsets.last().copied().unwrap_or(0)
    }

    /// Appends a range of the text to `out`.
    pub(crate) fn copy(&self, mut range: Range<usize>, out: &mut Vec<u8>) -> io::Result<()> {
        let mut text = vec![0_u8; BLOCK_BYTES];
        while !range.is_empty() {
            let block = self.blocks.get(range.start / BLOCK_BYTES).ok_or(io::ErrorKind::UnexpectedEof)?;
            let (len, from) = (Decoder::new().decompress(block, &mut text)?, range.start % BLOCK_BYTES);
            let wanted = from..BLOCK_BYTES.min(from + range.len());
            range.start += wanted.len();
            out.extend_from_slice(text[..len].get(wanted).ok_or(io::ErrorKind::UnexpectedEof)?);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_are_copied_across_blocks() {
        // With its quotes and comma, the first row fills a block.
        let digits = |len: usize| "0123456789".chars().cycle().take(len).collect::<String>();
        let rows = [BLOCK_BYTES - 3, 0, 2 * BLOCK_BYTES, 7].map(digits);
        let (text, plain) = (Text::of(rows.to_vec()).unwrap(), rows.map(|row| format!("{row:?},")));
        for (from, to) in (0..=4_usize).flat_map(|to| (0..=to).map(move |from| (from, to))) {
            let mut out = Vec::new();
            text.copy(text.offsets[from]..text.offsets[to], &mut out).unwrap();
            assert!(out == plain[from..to].concat().into_bytes(), "{from}..{to}");
        }
        assert!(text.copy(0..text.bytes() + 1, &mut Vec::new()).is_err());
    }
}
