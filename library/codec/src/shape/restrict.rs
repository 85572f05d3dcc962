//! Rewrites MessagePack of a newer release so that an older one can decode it.

use std::fmt;
use std::io::{self, Write};

use rmp::decode::{read_array_len, read_map_len, read_str_from_slice};
use rmp::encode::{write_array_len, write_map_len};

use super::{DYNAMIC, Shape};
use crate::msgpack::skip;
use crate::msgpack::token::Token;

/// A part of an encoded value that the schema of an older release does not describe.
pub(crate) enum Finding<'a> {
    /// A field that the older release lacks, and that is omitted from the output.
    Dropped { name: &'a str, value: &'a [u8] },
    /// A value whose fields and variants serde does not reveal. It is copied unchecked.
    Opaque { value: &'a [u8] },
}

type OnFinding<'a, 'b> = &'b mut dyn FnMut(&ShapePath<'_>, Finding<'a>);

/// Copies an encoded value to `out` without the fields that the older release's type (`older`)
/// lacks. Reports to `on_finding` each dropped field, and each value whose structure `older` does
/// not describe. Paths begin with `root`.
///
/// Fails if the value has a variant that `older` lacks, or omits a field that `older` requires.
pub(crate) fn restrict<'a>(
    mut value: &'a [u8],
    older: &Shape,
    root: &str,
    out: &mut dyn Write,
    on_finding: OnFinding<'a, '_>,
) -> io::Result<()> {
    Copier { out, on_finding }.copy(&mut value, &ShapePath { shape: older, parent: None, root })
}

/// Whether an encoded option has a content to compare with the shape `inner`.
fn has_content(mut option: &[u8], inner: &Shape) -> bool {
    match Token::read(&mut option) {
        // Entering an option consumes no input, so a recursive one must not be followed.
        Some(Token::Nil { somes }) => somes > 0 && !inner.kind.starts_with('^'),
        _ => true,
    }
}

struct Copier<'a, 'b> {
    out: &'b mut dyn Write,
    on_finding: OnFinding<'a, 'b>,
}

/// A shape with the chain of its enclosing shapes, which is displayed as a path.
pub(crate) struct ShapePath<'a> {
    shape: &'a Shape,
    parent: Option<&'a ShapePath<'a>>,
    root: &'a str,
}

impl fmt::Display for ShapePath<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.parent {
            Some(parent) => {
                f.write_str(&parent.shape.child_path(&parent.to_string(), &self.shape.name))
            }
            None => f.write_str(self.root),
        }
    }
}

impl<'a> Copier<'a, '_> {
    fn copy(&mut self, input: &mut &'a [u8], place: &ShapePath<'_>) -> io::Result<()> {
        let Shape { kind, children, .. } = place.shape;
        if let Some(above) =
            kind.strip_prefix('^').and_then(|above| above.parse().ok().filter(|&it| it > 0))
            && let Some(same) = std::iter::successors(Some(place), |place| place.parent).nth(above)
        {
            return self.copy(input, same);
        }
        if place.shape.is_opaque() {
            let value = skip(input)?;
            (self.on_finding)(place, Finding::Opaque { value });
            return self.out.write_all(value);
        }
        let inside = |shape| ShapePath { shape, parent: Some(place), root: place.root };
        let mut after_map = *input;
        let mut after_array = *input;
        match (
            &**kind,
            &children[..],
            read_map_len(&mut after_map).ok(),
            read_array_len(&mut after_array).ok(),
        ) {
            ("option", [inner], ..) if has_content(input, inner) => {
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
                let Ok((name, rest)) =
                    read_str_from_slice(if count.is_some() { after_map } else { *input })
                else {
                    return self.out.write_all(skip(input)?);
                };
                let variant = place
                    .shape
                    .child(name)
                    .ok_or_else(|| io::Error::other(format!("`{place}::{name}` is new")))?;
                self.out.write_all(&input[..input.len() - rest.len()])?;
                *input = rest;
                if count.is_some() { self.copy(input, &inside(variant)) } else { Ok(()) }
            }
            _ => self.out.write_all(skip(input)?),
        }
    }

    fn copy_fields(
        &mut self,
        input: &mut &'a [u8],
        place: &ShapePath<'_>,
        count: u32,
    ) -> io::Result<()> {
        let mut kept = Vec::new();
        for _ in 0..count {
            let key = skip(input)?;
            let value = skip(input)?;
            let name = read_str_from_slice(key).map_or("?", |(name, _)| name);
            match place.shape.child(name) {
                Some(shape) => kept.push((key, value, shape)),
                None => (self.on_finding)(place, Finding::Dropped { name, value }),
            }
        }
        // The content of an adjacently tagged enum is dynamic, and only some variants require it.
        for field in
            place.shape.children.iter().filter(|field| field.is_required && field.kind != DYNAMIC)
        {
            if !kept
                .iter()
                .any(|(_, _, shape)| shape.name == field.name || shape.has_alias && field.has_alias)
            {
                return Err(io::Error::other(format!(
                    "`{place}.{}` is skipped, but required",
                    field.name
                )));
            }
        }
        write_map_len(&mut self.out, kept.len() as u32)?;
        for (key, mut value, shape) in kept {
            self.out.write_all(key)?;
            self.copy(&mut value, &ShapePath { shape, parent: Some(place), root: place.root })?;
        }
        Ok(())
    }
}
