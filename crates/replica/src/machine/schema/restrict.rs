//! Rewrites MessagePack of a newer release so that an older one can decode it.

use std::io::{self, Write};

use rmp::decode::{read_array_len, read_map_len, read_str_from_slice};
use rmp::encode::{write_array_len, write_map_len};

use super::Shape;
use crate::machine::msgpack::skip;

/// Copies a value without the fields that `older` lacks, and passes each of those, with its name, to `on_dropped`. It fails at a variant
/// that `older` lacks.
pub(crate) fn restrict<'a>(
    mut value: &'a [u8],
    older: &Shape,
    out: &mut dyn Write,
    on_dropped: &mut dyn FnMut(&'a [u8]),
) -> io::Result<()> {
    Copier { out, on_dropped }.copy(&mut value, &ShapePath { shape: older, parent: None })
}

struct Copier<'a, 'b> {
    out: &'b mut dyn Write,
    on_dropped: &'b mut dyn FnMut(&'a [u8]),
}

/// A shape, and those that contain it.
struct ShapePath<'a> {
    shape: &'a Shape,
    parent: Option<&'a ShapePath<'a>>,
}

impl<'a> Copier<'a, '_> {
    fn copy(&mut self, input: &mut &'a [u8], place: &ShapePath<'_>) -> io::Result<()> {
        let Shape { kind, children, .. } = place.shape;
        if let Some(above) = kind.strip_prefix('^').and_then(|above| above.parse().ok().filter(|&it| it > 0))
            && let Some(same) = std::iter::successors(Some(place), |place| place.parent).nth(above)
        {
            return self.copy(input, same);
        }
        let inside = |shape| ShapePath { shape, parent: Some(place) };
        let (mut after_map, mut after_array) = (*input, *input);
        match (
            &**kind,
            &children[..],
            read_map_len(&mut after_map).ok(),
            read_array_len(&mut after_array).ok(),
        ) {
            ("option", [inner], ..) if input.first() != Some(&rmp::Marker::Null.to_u8()) => {
                self.copy(input, &inside(inner))
            }
            ("struct", _, Some(count), _) => {
                *input = after_map;
                self.copy_fields(input, place, count)
            }
            ("map", [key, value], Some(count), _) => {
                *input = after_map;
                write_map_len(&mut self.out, count)?;
                (0..count).try_for_each(|_| {
                    self.copy(input, &inside(key)).and_then(|()| self.copy(input, &inside(value)))
                })
            }
            ("sequence" | "tuple", [_, ..], _, Some(count)) => {
                *input = after_array;
                write_array_len(&mut self.out, count)?;
                children
                    .iter()
                    .cycle()
                    .take(count as usize)
                    .try_for_each(|child| self.copy(input, &inside(child)))
            }
            // A variant is its name, or a map from its name to its content.
            ("enum", _, count @ (None | Some(1)), _) => {
                let Ok((name, rest)) = read_str_from_slice(if count.is_some() { after_map } else { *input })
                else {
                    return self.out.write_all(skip(input)?);
                };
                let variant = place
                    .shape
                    .child(name)
                    .ok_or_else(|| io::Error::other(format!("the variant `{name}` is new")))?;
                self.out.write_all(&input[..input.len() - rest.len()])?;
                *input = rest;
                if count.is_some() { self.copy(input, &inside(variant)) } else { Ok(()) }
            }
            _ => self.out.write_all(skip(input)?),
        }
    }

    fn copy_fields(&mut self, input: &mut &'a [u8], place: &ShapePath<'_>, count: u32) -> io::Result<()> {
        let mut kept = Vec::new();
        for _ in 0..count {
            let (start, key, value) = (*input, skip(input)?, skip(input)?);
            match read_str_from_slice(key).ok().and_then(|(name, _)| place.shape.child(name)) {
                Some(shape) => kept.push((key, value, shape)),
                None => (self.on_dropped)(&start[..key.len() + value.len()]),
            }
        }
        write_map_len(&mut self.out, kept.len() as u32)?;
        for (key, mut value, shape) in kept {
            self.out.write_all(key)?;
            self.copy(&mut value, &ShapePath { shape, parent: Some(place) })?;
        }
        Ok(())
    }
}
