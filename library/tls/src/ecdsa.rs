//! Converts between the two encodings of an ECDSA signature: ASN.1 DER, used in TLS and X.509, and
//! two concatenated fixed-width numbers, used in JWTs.

use x509_parser::asn1_rs::{FromDer, Integer, Sequence};

/// Converts a DER signature to `r` followed by `s`, each of `width` bytes. Returns `None` if the
/// signature is malformed or a number does not fit.
pub fn to_fixed(der: &[u8], width: usize) -> Option<Vec<u8>> {
    let ([], sequence) = Sequence::from_der(der).ok()? else { return None };
    let mut rest = &sequence.content[..];
    let mut fixed = Vec::with_capacity(2 * width);
    for _ in 0..2 {
        let (after, number) = Integer::from_der(rest).ok()?;
        let digits = Some(number.as_ref())
            .filter(|digits| digits.first().is_some_and(|&first| first < 0x80))?;
        let digits = digits.strip_prefix(&[0]).unwrap_or(digits);
        fixed.resize(fixed.len() + width.checked_sub(digits.len())?, 0);
        fixed.extend_from_slice(digits);
        rest = after;
    }
    rest.is_empty().then_some(fixed)
}

/// Encodes a fixed-width signature (`r` followed by `s`, at most 120 bytes each) as DER.
pub fn to_der(fixed: &[u8]) -> Vec<u8> {
    assert!(fixed.len() <= 240, "the largest curve has 66 bytes");
    let (r, s) = fixed.split_at(fixed.len() / 2);
    let mut content = Vec::new();
    for number in [r, s] {
        let digits = &number[number.iter().take_while(|&&digit| digit == 0).count()..];
        let needs_zero = digits.first().is_none_or(|&first| first >= 0x80);
        content.extend([0x02, digits.len() as u8 + u8::from(needs_zero)]);
        content.extend(needs_zero.then_some(0));
        content.extend_from_slice(digits);
    }
    let length = content.len() as u8;
    [if length < 0x80 { vec![0x30, length] } else { vec![0x30, 0x81, length] }, content].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signatures_round_trip_through_der() {
        for width in [32, 66] {
            for (zeros, first) in [(0, 0x7f), (0, 0x80), (1, 0x80), (5, 1), (width - 1, 0)] {
                let number = [vec![0; zeros], vec![first], vec![7; width - zeros - 1]].concat();
                let fixed = [number, vec![0xff; width]].concat();
                assert_eq!(to_fixed(&to_der(&fixed), width), Some(fixed));
            }
        }
        assert_eq!(to_fixed(&to_der(&[1; 96]), 32), None);
    }
}
