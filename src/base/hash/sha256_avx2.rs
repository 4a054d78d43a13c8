//! The compression function of SHA-256 (FIPS 180-4), for eight messages at once. Each vector holds
//! the same word of all eight. The header of `sha256` has the measurement that keeps this code.

use std::arch::x86_64::{
    __m256i as Vector, _mm256_add_epi32 as add, _mm256_and_si256 as and, _mm256_set1_epi32 as repeat,
    _mm256_sllv_epi32 as shift_left, _mm256_srlv_epi32 as shift_right, _mm256_xor_si256 as xor,
};
use std::mem::transmute;

pub(super) const WIDTH: usize = 8;
/// One word of each message.
pub(super) type Words = [u32; WIDTH];

const ROUND_CONSTANTS: [u32; 64] = [
    0x428a2f98, 0x71374491, 0xb5c0fbcf, 0xe9b5dba5, 0x3956c25b, 0x59f111f1, 0x923f82a4, 0xab1c5ed5,
    0xd807aa98, 0x12835b01, 0x243185be, 0x550c7dc3, 0x72be5d74, 0x80deb1fe, 0x9bdc06a7, 0xc19bf174,
    0xe49b69c1, 0xefbe4786, 0x0fc19dc6, 0x240ca1cc, 0x2de92c6f, 0x4a7484aa, 0x5cb0a9dc, 0x76f988da,
    0x983e5152, 0xa831c66d, 0xb00327c8, 0xbf597fc7, 0xc6e00bf3, 0xd5a79147, 0x06ca6351, 0x14292967,
    0x27b70a85, 0x2e1b2138, 0x4d2c6dfc, 0x53380d13, 0x650a7354, 0x766a0abb, 0x81c2c92e, 0x92722c85,
    0xa2bfe8a1, 0xa81a664b, 0xc24b8b70, 0xc76c51a3, 0xd192e819, 0xd6990624, 0xf40e3585, 0x106aa070,
    0x19a4c116, 0x1e376c08, 0x2748774c, 0x34b0bcb5, 0x391c0cb3, 0x4ed8aa4a, 0x5b9cca4f, 0x682e6ff3,
    0x748f82ee, 0x78a5636f, 0x84c87814, 0x8cc70208, 0x90befffa, 0xa4506ceb, 0xbef9a3f7, 0xc67178f2,
];

/// Advances each message's state by one block.
#[target_feature(enable = "avx2")]
pub(super) fn compress(state: &mut [Words; 8], blocks: [&[u8; 64]; WIDTH]) {
    // SAFETY: both types have 32 bytes, and allow any contents.
    let vector = |words| unsafe { transmute::<Words, Vector>(words) };
    let shift = |x, bits| shift_right(x, repeat(bits));
    let rotate = |x, bits| xor(shift(x, bits), shift_left(x, repeat(32 - bits)));
    let xor3 = |x, y, z| xor(xor(x, y), z);

    let mut schedule = [repeat(0); 64];
    for (t, words) in schedule[..16].iter_mut().enumerate() {
        let mut column = [0; WIDTH];
        for (word, block) in column.iter_mut().zip(blocks) {
            *word = u32::from_be_bytes(block.as_chunks().0[t]);
        }
        *words = vector(column);
    }
    for t in 16..64 {
        let x = schedule[t - 15];
        let y = schedule[t - 2];
        let sigma0 = xor3(rotate(x, 7), rotate(x, 18), shift(x, 3));
        let sigma1 = xor3(rotate(y, 17), rotate(y, 19), shift(y, 10));
        schedule[t] = add(add(schedule[t - 16], sigma0), add(schedule[t - 7], sigma1));
    }

    let mut variables = state.map(vector);
    for (words, constant) in schedule.iter().zip(&ROUND_CONSTANTS) {
        let [a, b, c, d, e, f, g, h] = variables;
        let choice = xor(g, and(e, xor(f, g)));
        let majority = xor(and(a, b), and(c, xor(a, b)));
        let sum0 = xor3(rotate(a, 2), rotate(a, 13), rotate(a, 22));
        let sum1 = xor3(rotate(e, 6), rotate(e, 11), rotate(e, 25));
        let common = add(add(h, add(*words, repeat(constant.cast_signed()))), add(sum1, choice));
        variables = [add(common, add(sum0, majority)), a, b, c, add(d, common), e, f, g];
    }
    for (words, variable) in state.iter_mut().zip(variables) {
        // SAFETY: as above.
        *words = unsafe { transmute::<Vector, Words>(add(vector(*words), variable)) };
    }
}
