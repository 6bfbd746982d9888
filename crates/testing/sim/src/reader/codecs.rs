//! Decompresses the payload of a batch, in the framings that the Java client reads.

use std::borrow::Cow;
use std::error::Error;
use std::io::Read;

use twox_hash::XxHash32;

use super::cursor::Cursor;

type Inflated = Result<Vec<u8>, Box<dyn Error>>;

/// Exceeds the uncompressed size of every batch that the simulated producers write.
const PAYLOAD_BYTES_MAX: usize = 1 << 14;
const SNAPPY_MAGIC: &[u8] = b"\x82SNAPPY\0";
const LZ4_MAGIC: u32 = 0x184d_2204;
/// The flags of a version 1 frame with independent blocks, and the three optional ones.
const LZ4_REQUIRED: u8 = 0x60;
const LZ4_BLOCK_CHECKSUM: u8 = 0x10;
const LZ4_CONTENT_SIZE: u8 = 0x08;
const LZ4_CONTENT_CHECKSUM: u8 = 0x04;
const LZ4_UNCOMPRESSED: u32 = 1 << 31;

pub(super) fn decompress(codec: i16, payload: &[u8]) -> Result<Cow<'_, [u8]>, String> {
    let inflated = match codec {
        0 => return Ok(Cow::Borrowed(payload)),
        _ if payload.is_empty() => Err("the stream is empty".into()),
        1 => gzip(payload),
        2 => snappy(payload),
        3 => lz4(payload),
        4 => zstd::bulk::decompress(payload, PAYLOAD_BYTES_MAX).map_err(Into::into),
        _ => Err("the codec is unknown".into()),
    };
    inflated.map(Cow::Owned).map_err(|cause| format!("failed to decompress codec {codec}: {cause}"))
}

fn gzip(payload: &[u8]) -> Inflated {
    let mut output = Vec::new();
    flate2::bufread::MultiGzDecoder::new(payload).read_to_end(&mut output)?;
    Ok(output)
}

/// Reads the block framing of snappy-java, or a single raw block.
fn snappy(payload: &[u8]) -> Inflated {
    let mut decoder = snap::raw::Decoder::new();
    let Some(mut input) = payload.strip_prefix(SNAPPY_MAGIC).map(Cursor) else {
        return Ok(decoder.decompress_vec(payload)?);
    };
    let (version, _compatible_version) = (input.i32()?, input.i32()?);
    if version < 1 {
        return Err(format!("unsupported version {version}").into());
    }
    let mut output = Vec::new();
    while !input.0.is_empty() {
        let length = usize::try_from(input.i32()?)?;
        output.extend(decoder.decompress_vec(input.take(length)?)?);
    }
    Ok(output)
}

/// Reads one LZ4 frame. Unlike general decoders, the Java client rejects linked blocks and dictionaries.
fn lz4(payload: &[u8]) -> Inflated {
    let word = |input: &mut Cursor<'_>| input.array().map(u32::from_le_bytes);
    let mut input = Cursor(payload);
    let (magic, [flags, block_size]) = (word(&mut input)?, input.array()?);
    let optional = LZ4_BLOCK_CHECKSUM | LZ4_CONTENT_SIZE | LZ4_CONTENT_CHECKSUM;
    if magic != LZ4_MAGIC || flags & !optional != LZ4_REQUIRED || block_size & !0x30 != 0x40 {
        return Err(format!("unsupported frame header {:02x?}", &payload[..6]).into());
    }
    let content_size = input.take(if flags & LZ4_CONTENT_SIZE == 0 { 0 } else { 8 })?;
    let descriptor = &payload[4..6 + content_size.len()];
    if input.array()? != [(XxHash32::oneshot(0, descriptor) >> 8) as u8] {
        return Err("the header checksum does not match".into());
    }
    let mut output = Vec::new();
    while let size @ 1.. = word(&mut input)? {
        let block = input.take((size & !LZ4_UNCOMPRESSED) as usize)?;
        if flags & LZ4_BLOCK_CHECKSUM != 0 && word(&mut input)? != XxHash32::oneshot(0, block) {
            return Err("a block checksum does not match".into());
        }
        if size & LZ4_UNCOMPRESSED == 0 {
            output.extend(lz4_flex::block::decompress(block, PAYLOAD_BYTES_MAX)?);
        } else {
            output.extend_from_slice(block);
        }
    }
    if flags & LZ4_CONTENT_CHECKSUM != 0 && word(&mut input)? != XxHash32::oneshot(0, &output) {
        return Err("the content checksum does not match".into());
    }
    input.finish("the frame")?;
    Ok(output)
}
