//! Marks a percentile as rough if fewer than ten samples lie beyond it.

use crate::lab::html::colors::ChartColor;
use crate::lab::html::lines::Curve;
use crate::lab::measure::sample::{Distribution, Figure, QUANTILES, Sample, median};
use crate::lab::report::quantity::Count;

/// The percentiles that can be rough, with their names and the samples that they need.
pub(crate) const TAILS: [(Figure, &str, u64); 2] =
    [(Figure::P99, "p99", 1_000), (Figure::P999, "p99.9", 10_000)];

pub(crate) fn is_rough(figure: Figure, samples: u64) -> bool {
    TAILS.iter().any(|&(tail, _, needed)| tail == figure && samples < needed)
}

/// The prefix of a figure.
pub(crate) fn mark(figure: Figure, samples: u64) -> &'static str {
    if is_rough(figure, samples) { "~" } else { "" }
}

/// Explains the marks of `figure`, if it has any, given the fewest samples that it rests on.
pub(crate) fn note(figure: Figure, fewest: u64) -> Option<String> {
    let &(_, name, needed) = TAILS.iter().find(|it| it.0 == figure && fewest < it.2)?;
    Some(format!(
        "A marked {name} rests on fewer than {} samples; the smallest count is {fewest}. Raise \
         --secs.",
        Count(needed as f64)
    ))
}

/// The fewest samples of any round, because each round has percentiles of its own.
pub(crate) fn fewest(rounds: &[&Sample]) -> u64 {
    rounds.iter().map(|round| round.latencies.count()).min().unwrap_or(u64::MAX)
}

/// The median of a figure over the rounds, with its mark, or `-` if it is unavailable.
pub(crate) fn cell(rounds: &[&Sample], figure: Figure, show: impl Fn(f64) -> String) -> String {
    match median(rounds.iter().map(|round| round.figure(figure))) {
        Some(value) => format!("{}{}", mark(figure, fewest(rounds)), show(value)),
        None => "-".to_owned(),
    }
}

/// A distribution up to its p99, which may be rough, and beyond it while ten samples remain.
pub(crate) fn tail_curve(name: &str, color: ChartColor, samples: u64, of: Distribution) -> Curve {
    let points = QUANTILES.into_iter().zip(of).filter_map(|(at, micros)| Some((at, micros?)));
    let is_drawn = |at: f64| at <= 0.99 || samples as f64 >= (10.0 / (1.0 - at)).round();
    let name = format!("{}{name}", mark(Figure::P99, samples));
    Curve { name, color, points: points.filter(|point| is_drawn(point.0)).collect(), dots: false }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_percentile_is_marked_and_explained_unless_ten_samples_lie_beyond_it() {
        for (figure, needed) in [(Figure::P99, 1_000), (Figure::P999, 10_000)] {
            assert_eq!((mark(figure, needed - 1), mark(figure, needed)), ("~", ""));
            assert!(note(figure, needed - 1).is_some() && note(figure, needed).is_none());
        }
        assert_eq!((mark(Figure::Max, 1), note(Figure::P50, 1)), ("", None));
    }
}
