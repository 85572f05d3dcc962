//! The CRC32C of a concatenation, from the checksums of its parts.
//!
//! A CRC is a remainder of polynomials, so appending `n` bytes multiplies it by x^(8n). The
//! function for this in the `crc32c` crate builds matrices for each call, which takes longer than
//! reading the value would.

/// The Castagnoli polynomial. In this form the highest bit is the coefficient of x^0.
const POLYNOMIAL: u32 = 0x82f6_3b78;

/// The powers of x by which appending 2^k bytes multiplies a CRC: element k is x^(8 · 2^k).
const POWERS: [u32; 32] = {
    let mut powers = [1 << (31 - 8); 32];
    let mut k = 1;
    while k < powers.len() {
        powers[k] = multiply(powers[k - 1], powers[k - 1]);
        k += 1;
    }
    powers
};

/// Multiplies two polynomials modulo [`POLYNOMIAL`].
const fn multiply(mut one: u32, mut other: u32) -> u32 {
    let mut product = 0;
    while one != 0 {
        product ^= other * (one >> 31);
        one <<= 1;
        other = (other >> 1) ^ (POLYNOMIAL * (other & 1));
    }
    product
}

/// Returns the CRC-32C of the concatenation of two byte strings, from their checksums and the
/// length of the second string.
pub(crate) fn concatenate(first: u32, second: u32, second_len: u32) -> u32 {
    let factors = (0..).zip(POWERS).filter(|(k, _)| second_len >> k & 1 == 1);
    factors.fold(first, |crc, (_, power)| multiply(crc, power)) ^ second
}

#[cfg(test)]
mod tests {
    use crc32c::crc32c;

    use super::*;

    #[test]
    fn combined_crc_equals_the_crc_of_the_concatenation() {
        let bytes: Vec<u8> = (0..70_000_u32).map(|number| (number % 251) as u8).collect();
        for at in [0, 1, 4_464, 69_487, 69_999, 70_000] {
            let (first, second) = bytes.split_at(at);
            assert_eq!(
                concatenate(crc32c(first), crc32c(second), second.len() as u32),
                crc32c(&bytes),
                "{at}"
            );
        }
    }
}
