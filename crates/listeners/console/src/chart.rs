//! Computes the SVG paths of charts. They are drawn in a box of 100 by 100, which the page stretches.

use serde_json::{Value, json};
use tidelog_activity::SAMPLE_INTERVAL;
use tidelog_types::Timestamp;

/// The periods that a chart can show, in minutes. It takes the shortest that holds all samples.
const PERIODS: [i64; 4] = [1, 5, 15, 60];

/// A line's name, and its value in a sample.
pub(crate) type Series<T> = (&'static str, fn(&T) -> Option<f64>);

/// The variables of the `chart` macro. `unit` is 1,024 for bytes, and 1,000 otherwise.
pub(crate) fn chart<T>(samples: &[(Timestamp, T)], series: &[Series<T>], unit: f64) -> Value {
    let (start, end) = samples
        .first()
        .zip(samples.last())
        .map_or((0, 0), |((first, _), (last, _))| (first.0, last.0));
    let minutes = PERIODS.into_iter().find(|it| it * 60_000 >= end - start).unwrap_or(60);
    let values =
        series.iter().flat_map(|(_, value)| samples.iter().filter_map(|(_, sample)| value(sample)));
    let top = round_up(values.fold(0.0, f64::max), unit);
    let line = |(name, value): &Series<T>| {
        let (mut path, mut previous) = (String::new(), None);
        for (time, value) in
            samples.iter().filter_map(|(time, sample)| Some((time.0, value(sample)?)))
        {
            let x = 100.0 - (end - time) as f64 / (minutes * 600) as f64;
            let point = format!("{x:.2} {:.1}", 100.0 - 100.0 * value / top);
            // After a gap, start a new line. `h0` draws a dot if no further point follows.
            let is_next =
                previous.is_some_and(|it| time - it < 2 * SAMPLE_INTERVAL.as_millis() as i64);
            path += &if is_next { format!("L{point}") } else { format!("M{point}h0") };
            previous = Some(time);
        }
        json!({"name": name, "path": path, "now": samples.last().and_then(|(_, sample)| value(sample))})
    };
    json!({"minutes": minutes, "top": top, "lines": Vec::from_iter(series.iter().map(line))})
}

/// A [`chart`] with two lines, such as the rates at which a topic is written and read.
pub(crate) fn trend(rates: &[(Timestamp, [f64; 2])], names: [&'static str; 2], unit: f64) -> Value {
    chart(rates, &[(names[0], |pair| Some(pair[0])), (names[1], |pair| Some(pair[1]))], unit)
}

/// The path of a small chart without axes.
pub(crate) fn sparkline(values: &[u64]) -> String {
    let (top, steps) = (values.iter().copied().max().unwrap_or(0).max(1), values.len().max(2) - 1);
    let point = |(index, value): (usize, &u64)| {
        let (x, y) =
            (100.0 * index as f64 / steps as f64, 90.0 - 70.0 * *value as f64 / top as f64);
        format!("{}{x:.1} {y:.0}", if index == 0 { 'M' } else { 'L' })
    };
    values.iter().enumerate().map(point).collect()
}

/// The next round number whose half is a whole number too.
fn round_up(value: f64, unit: f64) -> f64 {
    let scale = unit.powf(value.max(1.0).log(unit).floor());
    let steps = [2.0, 4.0, 10.0, 20.0, 40.0, 100.0, 200.0, 400.0];
    scale * steps.into_iter().find(|step| step * scale >= value).unwrap_or(unit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_has_gaps_where_there_is_no_value() {
        let sample = |(seconds, lag): (i64, u64)| (Timestamp(seconds * 1_000), lag);
        let samples = [(0, 10), (5, 5), (10, 0), (30, 10)].map(sample);
        let chart = chart(&samples, &[("lag", |lag| (*lag > 0).then_some(*lag as f64))], 1_000.0);
        assert_eq!(chart["lines"][0]["path"], "M50.00 0.0h0L58.33 50.0M100.00 0.0h0");
    }

    #[test]
    fn the_top_and_the_middle_of_an_axis_are_round_numbers() {
        assert_eq!([1.0, 5.0, 41.0].map(|value| round_up(value, 1_000.0)), [2.0, 10.0, 100.0]);
        assert_eq!(
            [0.0, 3_000.0, 500_000.0].map(|value| round_up(value, 1_024.0)),
            [2.0, 4_096.0, 1_048_576.0]
        );
    }
}
