//! Shrinks a screenshot by reducing its colours to a palette.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::io::Cursor;

use png::{BitDepth, ColorType, Compression, Decoder, Encoder, Filter};

/// A page has few colours. Most of these are for the smooth edges of its text.
const COLOURS: usize = 256;
/// Rare colours that differ less than this from one in the palette do not enter it.
const NEAR: u32 = 200;
/// The number of pixels from which a colour counts as an area, and stays exact.
const AREA: usize = 2000;

type Colour = [u8; 3];

/// Returns the same picture as a PNG file with a palette.
pub fn shrink(file: &[u8]) -> Vec<u8> {
    let mut reader = Decoder::new(Cursor::new(file)).read_info().expect("a PNG file");
    let mut bytes = vec![0; reader.output_buffer_size().expect("a small picture")];
    let frame = reader.next_frame(&mut bytes).expect("a whole picture");
    let pixels = || bytes.chunks(frame.color_type.samples()).map(|pixel| [pixel[0], pixel[1], pixel[2]]);
    let mut counts: BTreeMap<Colour, usize> = BTreeMap::new();
    for colour in pixels() {
        *counts.entry(colour).or_default() += 1;
    }
    let palette = choose(&counts);
    let nearest =
        |colour| (0..palette.len()).min_by_key(|i| distance(palette[*i], colour)).unwrap_or(0) as u8;
    let indices: BTreeMap<Colour, u8> = counts.keys().map(|colour| (*colour, nearest(*colour))).collect();

    let mut small = Vec::new();
    let mut encoder = Encoder::new(&mut small, frame.width, frame.height);
    encoder.set_color(ColorType::Indexed);
    encoder.set_depth(BitDepth::Eight);
    encoder.set_palette(palette.concat());
    encoder.set_compression(Compression::High);
    encoder.set_filter(Filter::NoFilter);
    let mut writer = encoder.write_header().expect("a valid header");
    let indexed: Vec<u8> = pixels().map(|colour| indices[&colour]).collect();
    writer.write_image_data(&indexed).and_then(|()| writer.finish()).expect("one index for each pixel");
    small
}

/// Chooses the most frequent colours that differ enough.
fn choose(counts: &BTreeMap<Colour, usize>) -> Vec<Colour> {
    let mut frequent: Vec<(&Colour, &usize)> = counts.iter().collect();
    frequent.sort_by_key(|(_, count)| Reverse(**count));
    let mut palette: Vec<Colour> = Vec::new();
    for (colour, count) in frequent {
        let is_new = *count >= AREA || palette.iter().all(|chosen| distance(*chosen, *colour) >= NEAR);
        if is_new && palette.len() < COLOURS {
            palette.push(*colour);
        }
    }
    palette
}

fn distance(one: Colour, other: Colour) -> u32 {
    one.into_iter().zip(other).map(|(a, b)| u32::from(a.abs_diff(b)).pow(2)).sum()
}
