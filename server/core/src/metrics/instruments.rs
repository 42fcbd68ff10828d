//! Histograms, and tables of instruments by label.

use std::marker::PhantomData;
use std::ops::Index;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The closed set of values of a label.
pub trait Label: Copy + 'static {
    /// All values, in the order of their indexes.
    const ALL: &'static [Self];

    /// The position in [`Label::ALL`].
    fn index(self) -> usize;

    /// The text of the value.
    fn name(self) -> &'static str;
}

/// Declares an enum that is a [`Label`].
macro_rules! label {
    ($(#[$doc:meta])* $label:ident { $($variant:ident = $name:literal),* $(,)? }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub enum $label {
            $(#[doc = concat!("`", $name, "`")] $variant,)*
        }

        impl $crate::metrics::Label for $label {
            const ALL: &'static [Self] = &[$(Self::$variant,)*];

            fn index(self) -> usize {
                self as usize
            }

            fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                }
            }
        }
    };
}
pub(super) use label;

/// One instrument for each value of a label.
#[derive(Debug)]
pub struct Per<L, T>(Box<[T]>, PhantomData<L>);

impl<L: Label, T: Default> Default for Per<L, T> {
    fn default() -> Self {
        Self(L::ALL.iter().map(|_| T::default()).collect(), PhantomData)
    }
}

impl<L: Label, T> Index<L> for Per<L, T> {
    type Output = T;

    fn index(&self, label: L) -> &T {
        &self.0[label.index()]
    }
}

/// Instruments for up to `N` names that other crates declare, such as those of auth methods.
#[derive(Debug)]
pub struct ByName<T, const N: usize>([OnceLock<(&'static str, T)>; N]);

impl<T, const N: usize> Default for ByName<T, N> {
    fn default() -> Self {
        Self(std::array::from_fn(|_| OnceLock::new()))
    }
}

impl<T, const N: usize> ByName<T, N> {
    /// The instrument of `name`, created on first use; `None` if there is no room for it.
    pub fn entry(&self, name: &'static str) -> Option<&T>
    where
        T: Default,
    {
        let mut entries = self.0.iter().map(|slot| slot.get_or_init(|| (name, T::default())));
        entries.find(|entry| entry.0 == name).map(|entry| &entry.1)
    }

    /// The instrument of `name`, if it was used.
    pub fn get(&self, name: &str) -> Option<&T> {
        self.0.iter().map_while(OnceLock::get).find(|entry| entry.0 == name).map(|entry| &entry.1)
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &'static str> {
        self.0.iter().map_while(OnceLock::get).map(|entry| entry.0)
    }
}

/// The buckets of a histogram.
pub trait Scale: 'static {
    /// The ascending, inclusive upper bounds; at most 15.
    const BOUNDS: &'static [u64];
    /// How many observed units make the unit of the metric.
    const DIVISOR: f64;
}

/// Buckets of a histogram, including the unbounded one.
const BUCKETS_MAX: usize = 16;
const US: u64 = 1_000;
const MS: u64 = 1_000_000;

/// Durations of work in memory, in nanoseconds.
#[derive(Debug)]
pub struct Microseconds;

impl Scale for Microseconds {
    const BOUNDS: &'static [u64] =
        &[US, 2_500, 5 * US, 10 * US, 25 * US, 50 * US, 100 * US, 250 * US, 500 * US, MS, 5 * MS, 25 * MS, 100 * MS];
    const DIVISOR: f64 = 1e9;
}

/// Durations of work that waits for a disk or a network, in nanoseconds.
#[derive(Debug)]
pub struct Milliseconds;

impl Scale for Milliseconds {
    #[rustfmt::skip]
    const BOUNDS: &'static [u64] = &[
        100 * US, 250 * US, 500 * US, MS, 2_500 * US, 5 * MS, 10 * MS, 25 * MS, 50 * MS, 100 * MS, 250 * MS, 500 * MS,
        1_000 * MS, 2_500 * MS, 10_000 * MS,
    ];
    const DIVISOR: f64 = 1e9;
}

/// Numbers of rules.
#[derive(Debug)]
pub struct RuleCounts;

impl Scale for RuleCounts {
    const BOUNDS: &'static [u64] = &[1, 5, 10, 25, 50, 100, 250, 1_000];
    const DIVISOR: f64 = 1.0;
}

/// Counts observations by size.
#[derive(Debug)]
pub struct Histogram<S> {
    sum: AtomicU64,
    buckets: [AtomicU64; BUCKETS_MAX],
    scale: PhantomData<S>,
}

impl<S> Default for Histogram<S> {
    fn default() -> Self {
        Self { sum: AtomicU64::default(), buckets: Default::default(), scale: PhantomData }
    }
}

impl<S: Scale> Histogram<S> {
    /// Adds an observation in the unit of the scale's bounds.
    pub fn observe(&self, value: u64) {
        const { assert!(S::BOUNDS.len() < BUCKETS_MAX) };
        let bucket = S::BOUNDS.iter().take_while(|bound| value > **bound).count();
        self.buckets[bucket].fetch_add(1, Ordering::Relaxed);
        self.sum.fetch_add(value, Ordering::Relaxed);
    }

    /// Adds a duration.
    pub fn observe_time(&self, time: Duration) {
        self.observe(u64::try_from(time.as_nanos()).unwrap_or(u64::MAX));
    }
}

/// The sum of histograms, in the unit of the metric.
#[derive(Clone, PartialEq, Debug)]
pub struct Distribution {
    /// The sum of all observations.
    pub sum: f64,
    /// Each upper bound with the observations above the previous one. The last bound is infinite.
    pub buckets: Vec<(f64, u64)>,
}

impl Distribution {
    /// Sums `histograms`.
    pub fn of<'a, S: Scale>(histograms: impl Iterator<Item = &'a Histogram<S>>) -> Self {
        let bounds = S::BOUNDS.iter().map(|bound| *bound as f64 / S::DIVISOR).chain([f64::INFINITY]);
        let mut total = Self { sum: 0.0, buckets: bounds.map(|bound| (bound, 0)).collect() };
        for histogram in histograms {
            total.sum += histogram.sum.load(Ordering::Relaxed) as f64 / S::DIVISOR;
            for (total, bucket) in total.buckets.iter_mut().zip(&histogram.buckets) {
                total.1 += bucket.load(Ordering::Relaxed);
            }
        }
        total
    }

    /// The number of observations.
    pub fn count(&self) -> u64 {
        self.buckets.iter().map(|bucket| bucket.1).sum()
    }
}
