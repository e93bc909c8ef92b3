//! Costs and sizes as ranges from the best to the worst case. Values beyond 64 bits saturate.

/// Minimum and maximum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CostRange {
    pub min: u64,
    pub max: u64,
}

impl CostRange {
    pub(crate) const ZERO: Self = Self::fixed(0);
    pub(crate) const ONE: Self = Self::fixed(1);
    /// Nothing is known.
    pub(crate) const UNKNOWN: Self = Self::new(0, u64::MAX);
    /// The start value for a union.
    pub(crate) const EMPTY: Self = Self::new(u64::MAX, 0);

    pub(crate) const fn new(min: u64, max: u64) -> Self {
        Self { min, max }
    }

    pub(crate) const fn fixed(value: u64) -> Self {
        Self::new(value, value)
    }

    pub(crate) const fn plus(self, other: Self) -> Self {
        Self::new(self.min.saturating_add(other.min), self.max.saturating_add(other.max))
    }

    pub(crate) const fn times(self, other: Self) -> Self {
        Self::new(self.min.saturating_mul(other.min), self.max.saturating_mul(other.max))
    }

    /// Multiplies both ends by a factor and rounds up.
    pub(crate) fn scaled(self, factor: f64) -> Self {
        // Conversions from floating point saturate.
        let scale = |value: u64| (value as f64 * factor).ceil() as u64;
        Self::new(scale(self.min), scale(self.max))
    }

    pub(crate) fn union(self, other: Self) -> Self {
        Self::new(self.min.min(other.min), self.max.max(other.max))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_overflows() {
        let huge = CostRange::new(1, u64::MAX);
        assert_eq!(huge.plus(huge), CostRange::new(2, u64::MAX));
        assert_eq!(huge.times(CostRange::fixed(3)), CostRange::new(3, u64::MAX));
        assert_eq!(huge.times(CostRange::ZERO), CostRange::ZERO);
        assert_eq!(huge.scaled(2.0), CostRange::new(2, u64::MAX));
        assert_eq!(huge.scaled(0.1).min, 1);
    }

    #[test]
    fn parts_are_rounded_up() {
        assert_eq!(CostRange::new(10, 11).scaled(0.1), CostRange::new(1, 2));
        assert_eq!(CostRange::new(0, 7).scaled(0.25), CostRange::new(0, 2));
    }
}
