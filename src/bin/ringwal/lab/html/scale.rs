//! Axis scales: map values to positions, and choose the ticks.

/// How values are laid out along an axis.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Scale {
    /// From 0.
    Linear { to: f64 },
    /// Equal ratios have equal lengths.
    Log { from: f64, to: f64 },
    /// For quantiles: each additional nine has the same length.
    Tail { nines: f64 },
}

/// A larger ratio of maximum to minimum needs a logarithmic scale.
const SPREAD_MAX: f64 = 25.0;

impl Scale {
    /// Chooses a linear or logarithmic scale for positive values.
    pub(crate) fn of(values: impl Iterator<Item = f64> + Clone) -> Scale {
        let least = values.clone().filter(|value| *value > 0.0).fold(f64::INFINITY, f64::min);
        let most = values.fold(0.0, f64::max);
        if most > least * SPREAD_MAX { Scale::log(least, most) } else { Scale::linear(most) }
    }

    pub(crate) fn linear(most: f64) -> Scale {
        let most = if most > 0.0 { most } else { 1.0 };
        let step = step(most);
        Scale::Linear { to: (most / step).ceil() * step }
    }

    /// A scale that begins and ends at 1, 2 or 5 times a power of ten.
    pub(crate) fn log(least: f64, most: f64) -> Scale {
        let least = if least.is_finite() && least > 0.0 { least } else { 1.0 };
        let most = if most.is_finite() { most.max(least) } else { least };
        let round = |value: f64, up: bool| {
            let power = 10_f64.powf(value.log10().floor());
            let steps = [1.0, 2.0, 5.0, 10.0].map(|step| step * power);
            // Tolerate rounding errors, so that a value on a step stays on it.
            let (low, high) = (value * (1.0 - 1e-9), value * (1.0 + 1e-9));
            match up {
                true => steps.into_iter().find(|step| *step >= low).unwrap_or(value),
                false => steps.into_iter().rev().find(|step| *step <= high).unwrap_or(value),
            }
        };
        let (from, to) = (round(least, false), round(most, true));
        Scale::Log { from, to: if to > from { to } else { from * 10.0 } }
    }

    /// A scale that covers both.
    pub(crate) fn union(self, other: Scale) -> Scale {
        let ends = |scale| match scale {
            Scale::Linear { to } => (0.0, to),
            Scale::Log { from, to } => (from, to),
            Scale::Tail { nines } => (0.0, nines),
        };
        let ((from, to), (other_from, other_to)) = (ends(self), ends(other));
        let to = to.max(other_to);
        match (self, other) {
            (Scale::Tail { .. }, Scale::Tail { .. }) => Scale::Tail { nines: to },
            (Scale::Linear { .. }, Scale::Linear { .. }) => Scale::Linear { to },
            // A linear scale begins at 0, which a logarithmic one cannot.
            (Scale::Linear { .. }, _) => Scale::log(other_from.min(to / SPREAD_MAX), to),
            (_, Scale::Linear { .. }) => Scale::log(from.min(to / SPREAD_MAX), to),
            _ => Scale::Log { from: from.min(other_from), to },
        }
    }

    /// The position of a value, from 0 at the start of the axis to 1 at its end.
    pub(crate) fn at(&self, value: f64) -> f64 {
        let place = match *self {
            Scale::Linear { to } => value / to,
            Scale::Log { from, to } => (value.max(from) / from).ln() / (to / from).ln(),
            Scale::Tail { nines } => nines_of(value).min(nines) / nines,
        };
        place.clamp(0.0, 1.0)
    }

    /// The values to label. A logarithmic scale returns about `most` or fewer.
    pub(crate) fn ticks(&self, most: usize) -> Vec<f64> {
        match *self {
            Scale::Linear { to } => {
                let step = step(to);
                (0..=(to / step * 1.001) as usize).map(|at| at as f64 * step).collect()
            }
            Scale::Log { from, to } => log_ticks(from, to, most),
            Scale::Tail { nines } => {
                let ticks = [0.0, 0.5, 0.9, 0.99, 0.999, 0.9999, 0.99999];
                ticks.into_iter().filter(|tick| nines_of(*tick) <= nines + 1e-9).collect()
            }
        }
    }
}

/// How many nines a quantile has: 0.99 has two.
pub(crate) fn nines_of(quantile: f64) -> f64 {
    -(1.0 - quantile).max(1e-12).log10()
}

/// A step of 1, 2 or 5 times a power of ten that fits 3 to 6 times into `most`.
fn step(most: f64) -> f64 {
    let power = 10_f64.powf(most.log10().floor());
    let steps = [0.2, 0.5, 1.0, 2.0].map(|step| step * power);
    steps.into_iter().find(|step| most / step <= 5.5).unwrap_or(power)
}

fn log_ticks(from: f64, to: f64, most: usize) -> Vec<f64> {
    let first = from.log10().floor() as i32;
    let last = to.log10().ceil() as i32;
    let of = |steps: &[f64], every: usize| -> Vec<f64> {
        let powers = (first..=last).step_by(every);
        let all = powers.flat_map(|power| steps.iter().map(move |step| step * 10_f64.powi(power)));
        all.filter(|tick| (from * 0.999..=to * 1.001).contains(tick)).collect()
    };
    let candidates = [of(&[1.0, 2.0, 5.0], 1), of(&[1.0], 1), of(&[1.0], 2), of(&[1.0], 3)];
    let found = candidates.iter().find(|ticks| ticks.len() <= most.max(2));
    found.unwrap_or(&candidates[3]).clone()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scale_suits_its_values_and_has_round_ends() {
        assert_eq!(Scale::of([3.0, 41.0].into_iter()), Scale::Linear { to: 50.0 });
        assert_eq!(Scale::of([3.0, 4100.0].into_iter()), Scale::Log { from: 2.0, to: 5000.0 });
        assert_eq!(Scale::of([].into_iter()), Scale::Linear { to: 1.0 });
        assert_eq!(Scale::log(1000.0, 1000.0), Scale::Log { from: 1000.0, to: 10_000.0 });
        assert_eq!(Scale::log(1.0, f64::INFINITY), Scale::Log { from: 1.0, to: 10.0 });
        assert_eq!(Scale::linear(0.0), Scale::Linear { to: 1.0 });
    }

    #[test]
    fn two_scales_have_one_that_holds_both() {
        let (linear, log) = (Scale::Linear { to: 50.0 }, Scale::Log { from: 10.0, to: 1000.0 });
        assert_eq!(linear.union(Scale::Linear { to: 20.0 }), linear);
        assert_eq!(log.union(Scale::Log { from: 20.0, to: 5000.0 }).at(10.0), 0.0);
        assert_eq!(log.union(linear), linear.union(log));
        assert_eq!(log.union(linear), Scale::Log { from: 10.0, to: 1000.0 });
    }

    #[test]
    fn places_run_from_0_to_1_and_stay_there() {
        let log = Scale::Log { from: 1.0, to: 100.0 };
        assert_eq!(
            [0.1, 1.0, 10.0, 100.0, 1e9].map(|value| log.at(value)),
            [0.0, 0.0, 0.5, 1.0, 1.0]
        );
        let tail = Scale::Tail { nines: 4.0 };
        assert_eq!((tail.at(0.0), tail.at(1.0)), (0.0, 1.0));
        assert!((tail.at(0.99) - 0.5).abs() < 1e-9);
    }

    #[test]
    fn ticks_are_round_and_not_too_many() {
        assert_eq!(Scale::Linear { to: 50.0 }.ticks(5), [0.0, 10.0, 20.0, 30.0, 40.0, 50.0]);
        assert_eq!(Scale::Log { from: 2.0, to: 50.0 }.ticks(6), [2.0, 5.0, 10.0, 20.0, 50.0]);
        let decades = Scale::Log { from: 1.0, to: 1e6 }.ticks(7);
        assert_eq!(decades, [1.0, 10.0, 100.0, 1e3, 1e4, 1e5, 1e6]);
        assert!(Scale::Log { from: 1.0, to: 1e12 }.ticks(5).len() <= 7);
    }
}
