//! Prometheus' text format, version 0.0.4.
//! <https://prometheus.io/docs/instrumenting/exposition_formats/>

use std::fmt::{Display, Write};

use tidelog_log::Histogram;

use super::family::{Family, Kind};

/// A metrics page being written. Each metric appears once, with all its samples.
#[derive(Debug, Default)]
pub struct Page(String);

impl Page {
    /// Writes a metric without labels.
    pub fn one(&mut self, family: &Family, value: impl Display) {
        self.many(family, [([], value)]);
    }

    /// Writes a metric with one sample per set of label values, given in the order of the family's
    /// labels. Writes nothing if there are no samples.
    pub fn many<'a, const N: usize, V: Display>(
        &mut self,
        family: &Family,
        samples: impl IntoIterator<Item = ([&'a str; N], V)>,
    ) {
        assert_eq!(family.labels.len(), N, "labels of {}", family.name);
        let mut samples = samples.into_iter().peekable();
        if samples.peek().is_none() {
            return;
        }
        self.head(family);
        for (values, value) in samples {
            self.0.push_str(family.name);
            for (n, (label, value)) in family.labels.iter().zip(values).enumerate() {
                self.0.push(if n == 0 { '{' } else { ',' });
                self.0.push_str(label);
                self.0.push_str("=\"");
                self.escaped(value);
                self.0.push('"');
            }
            if N > 0 {
                self.0.push('}');
            }
            self.line(format_args!(" {value}"));
        }
    }

    /// Writes a histogram.
    pub(super) fn histogram(&mut self, family: &Family, histogram: &Histogram) {
        assert_eq!(family.kind, Kind::Histogram, "kind of {}", family.name);
        let now = histogram.now();
        let name = family.name;
        self.head(family);
        for (bound, count) in &now.buckets {
            self.line(format_args!("{name}_bucket{{le=\"{bound}\"}} {count}"));
        }
        self.line(format_args!("{name}_bucket{{le=\"+Inf\"}} {}", now.count));
        self.line(format_args!("{name}_sum {}", now.sum.as_secs_f64()));
        self.line(format_args!("{name}_count {}", now.count));
    }

    /// Returns the finished page.
    pub fn text(self) -> String {
        self.0
    }

    fn head(&mut self, family: &Family) {
        let Family { name, kind, help, .. } = family;
        self.line(format_args!("# HELP {name} {help}\n# TYPE {name} {}", kind.as_str()));
    }

    fn line(&mut self, text: std::fmt::Arguments<'_>) {
        writeln!(self.0, "{text}").expect("writing to a string cannot fail");
    }

    fn escaped(&mut self, value: &str) {
        for char in value.chars() {
            match char {
                '\\' => self.0.push_str("\\\\"),
                '"' => self.0.push_str("\\\""),
                '\n' => self.0.push_str("\\n"),
                char => self.0.push(char),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const COUNTER: Family =
        Family { name: "a_total", kind: Kind::Counter, labels: &["x", "y"], help: "Help." };
    const GAUGE: Family = Family { name: "b", kind: Kind::Gauge, labels: &[], help: "More." };
    const TIMES: Family =
        Family { name: "c_seconds", kind: Kind::Histogram, labels: &[], help: "Long." };

    #[test]
    fn samples_stand_under_their_metric_with_labels_escaped() {
        let mut page = Page::default();
        page.many(&COUNTER, [(["1", "q\"\\\n"], 7), (["2", "ü"], 8)]);
        page.many(&COUNTER, std::iter::empty::<([&str; 2], u64)>());
        page.one(&GAUGE, 0.5);
        assert_eq!(
            page.text(),
            "# HELP a_total Help.\n# TYPE a_total counter\n\
             a_total{x=\"1\",y=\"q\\\"\\\\\\n\"} 7\na_total{x=\"2\",y=\"ü\"} 8\n\
             # HELP b More.\n# TYPE b gauge\nb 0.5\n"
        );
    }

    #[test]
    fn histogram_has_cumulative_buckets_sum_and_count() {
        let histogram = Histogram::default();
        histogram.record(Duration::from_millis(1));
        histogram.record(Duration::from_secs(60));
        let mut page = Page::default();
        page.histogram(&TIMES, &histogram);
        let text = page.text();
        for line in [
            "# TYPE c_seconds histogram",
            "c_seconds_bucket{le=\"0.0005\"} 0",
            "c_seconds_bucket{le=\"0.001\"} 1",
            "c_seconds_bucket{le=\"10\"} 1",
            "c_seconds_bucket{le=\"+Inf\"} 2",
            "c_seconds_sum 60.001",
            "c_seconds_count 2",
        ] {
            assert!(text.lines().any(|found| found == line), "{line} in {text}");
        }
    }
}
