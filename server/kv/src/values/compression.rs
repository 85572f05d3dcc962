//! Compresses each value separately with zstd, so that values can be read individually.
//!
//! Content that the values of a file have in common is in a dictionary. The dictionary is simply a
//! sample of the values, because training a dictionary would take longer than compressing the file.

#[cfg(not(target_family = "wasm"))]
pub(super) use self::zstd::{Compressor, decompress};

/// Maximum size of a dictionary. Each open file keeps its dictionary in memory.
pub(super) const DICTIONARY_BYTES: usize = 128 << 10;

/// The encoding of literals: the bytes that match neither the dictionary nor earlier bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Literals {
    Raw,
    /// A Huffman code for each value. Building it takes several microseconds however short the
    /// value is, which is three times as long as finding the matches in 500 bytes.
    Huffman,
}

#[cfg(not(target_family = "wasm"))]
mod zstd {
    use std::cell::RefCell;

    use zstd_safe::{CCtx, CDict, CParameter, DCtx, Strategy};

    use super::Literals;

    /// The zstd compression level. The hash table of level 1 is too small for the dictionary, and
    /// level 3 gains only another 1 %.
    const LEVEL: i32 = 2;

    thread_local! {
        /// This thread's decompression context. It is reused because creating a context takes
        /// longer than decompressing a value.
        static CONTEXT: RefCell<DCtx<'static>> = RefCell::new(DCtx::create());
    }

    /// Compresses the values of one file.
    pub(crate) struct Compressor {
        context: CCtx<'static>,
        /// The dictionary, if zstd chooses the parameters by the length of each value. With raw
        /// literals, the context has the parameters and the dictionary instead.
        dictionary: Option<CDict<'static>>,
        output: Vec<u8>,
    }

    impl Compressor {
        pub(crate) fn new(dictionary: &[u8], literals: Literals) -> Option<Compressor> {
            let mut context = CCtx::try_create()?;
            if literals == Literals::Huffman {
                let dictionary = Some(CDict::try_create(dictionary, LEVEL)?);
                return Some(Compressor { context, dictionary, output: Vec::new() });
            }
            // The switch for raw literals is experimental. But the fast strategy has the same
            // effect with any target length, and a length of 1 skips no input.
            context.set_parameter(CParameter::CompressionLevel(LEVEL)).ok()?;
            context.set_parameter(CParameter::Strategy(Strategy::ZSTD_fast)).ok()?;
            context.set_parameter(CParameter::TargetLength(1)).ok()?;
            context.load_dictionary(dictionary).ok()?;
            Some(Compressor { context, dictionary: None, output: Vec::new() })
        }

        /// Returns the compressed value, or the value itself if compression does not make it
        /// shorter.
        pub(crate) fn compress<'a>(&'a mut self, value: &'a [u8]) -> &'a [u8] {
            self.output.clear();
            self.output.reserve(value.len());
            let Compressor { context, dictionary, output } = self;
            let len = match dictionary {
                Some(dictionary) => context.compress_using_cdict(output, value, dictionary),
                None => context.compress2(output, value),
            };
            if len.is_ok_and(|len| len < value.len()) { output } else { value }
        }
    }

    /// Decompresses a value whose original length is `len` bytes. Returns `None` if zstd rejects
    /// the input.
    pub(crate) fn decompress(input: &[u8], dictionary: &[u8], len: usize) -> Option<Vec<u8>> {
        let mut value = Vec::with_capacity(len);
        CONTEXT
            .with_borrow_mut(|context| context.decompress_using_dict(&mut value, input, dictionary))
            .ok()?;
        Some(value)
    }
}

/// An uninhabited stand-in for the compressor in WebAssembly builds.
///
/// zstd needs a C library, which the simulator's browser build does not have. The simulator does
/// not compress values.
#[cfg(target_family = "wasm")]
pub(super) enum Compressor {}

#[cfg(target_family = "wasm")]
impl Compressor {
    pub(super) fn new(_: &[u8], _: Literals) -> Option<Compressor> {
        None
    }

    pub(super) fn compress<'a>(&'a mut self, _: &'a [u8]) -> &'a [u8] {
        match *self {}
    }
}

#[cfg(target_family = "wasm")]
pub(super) fn decompress(_: &[u8], _: &[u8], _: usize) -> Option<Vec<u8>> {
    None
}
