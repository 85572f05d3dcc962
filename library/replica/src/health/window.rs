//! A sliding window of measurements. Quantiles are used instead of means, so that a single long
//! pause changes no estimate.

/// The number of samples in a window.
pub(crate) const SAMPLES: usize = 9;

/// The latest samples of a duration, in microseconds.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Window {
    /// The samples, newest first, followed by zeros while the window is not full.
    samples: [u32; SAMPLES],
    count: usize,
}

impl Window {
    /// A full window of zeros, whose median the first few samples do not change.
    pub(crate) const ZEROS: Window = Window { samples: [0; SAMPLES], count: SAMPLES };

    /// Adds a sample, and returns its distance from the median of the earlier ones.
    pub(crate) fn push(&mut self, sample_us: u64) -> u64 {
        let deviation_us = sample_us.abs_diff(self.median().into());
        self.samples.rotate_right(1);
        self.samples[0] = u32::try_from(sample_us).unwrap_or(u32::MAX);
        self.count = SAMPLES.min(self.count + 1);
        deviation_us
    }

    /// The smaller of the two latest samples, which follows a lasting change soonest.
    pub(crate) fn latest(&self) -> u32 {
        self.samples[0].min(self.samples[1])
    }

    /// The lower quartile. Missing samples count as zero, so a high value needs many samples.
    pub(crate) fn low(&self) -> u32 {
        self.nth_largest(SAMPLES * 3 / 4)
    }

    pub(crate) fn median(&self) -> u32 {
        self.nth_largest(self.count / 2)
    }

    /// The upper quartile.
    pub(crate) fn high(&self) -> u32 {
        self.nth_largest(self.count / 4)
    }

    fn nth_largest(&self, rank: usize) -> u32 {
        let mut sorted = self.samples;
        sorted.sort_unstable();
        sorted[SAMPLES - 1 - rank]
    }
}
