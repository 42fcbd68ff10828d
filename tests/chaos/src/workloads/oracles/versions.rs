//! The version of a key: it never goes back, on any node, and each rotation raises it.

use super::{Span, Verdict};

pub(crate) const VERSIONS: &str = "key-versions";

/// A version that was the newest at some time within `span`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sighting {
    pub(crate) span: Span,
    pub(crate) version: u64,
    /// Whether a rotation began and was acknowledged within `span`, before the version was read.
    pub(crate) follows_rotation: bool,
}

/// Judges the sightings of one key, and keeps the one that later sightings must reach.
pub(crate) fn check(sightings: &mut Vec<Sighting>, verdict: &mut Verdict) {
    sightings.sort_by_key(|sighting| std::cmp::Reverse(sighting.version));
    for later in sightings.iter() {
        if let Some(highest) = sightings.iter().find(|earlier| earlier.span.precedes(later.span)) {
            verdict.expect(VERSIONS, later.version >= highest.version + u64::from(later.follows_rotation), || {
                let rotation = if later.follows_rotation { " and a rotation" } else { "" };
                format!(
                    "version {} ({}) came after version {} ({}){rotation}",
                    later.version, later.span, highest.version, highest.span
                )
            });
        }
    }
    sightings.truncate(1);
    if let Some(kept) = sightings.first_mut() {
        kept.follows_rotation = false;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn holds(sightings: &[(u64, u64, u64, bool)]) -> bool {
        let sighting = |&(called, returned, version, follows_rotation)| Sighting {
            span: Span::at(called, returned),
            version,
            follows_rotation,
        };
        let mut verdict = Verdict::default();
        check(&mut sightings.iter().map(sighting).collect(), &mut verdict);
        verdict.holds()
    }

    #[test]
    fn rejects_an_old_version_and_a_rotation_without_effect() {
        assert!(holds(&[(1, 2, 1, false), (3, 6, 2, true), (4, 9, 1, false), (7, 8, 2, false)]));
        assert!(!holds(&[(1, 2, 1, false), (3, 4, 2, true), (5, 6, 1, false)]));
        assert!(!holds(&[(1, 2, 1, false), (3, 4, 1, true)]));
    }
}
