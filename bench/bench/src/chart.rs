//! Draws line charts as SVG, with a linear x axis and a logarithmic y axis.

use std::fmt::Write;

const WIDTH: f64 = 720.0;
const HEIGHT: f64 = 420.0;
/// The top margin of the plot, which holds the title. The bottom and left margins hold the axis
/// labels, and the right margin holds the names of the lines.
const TOP: f64 = 40.0;
const BOTTOM: f64 = 50.0;
const LEFT: f64 = 70.0;
const RIGHT: f64 = 70.0;
/// The colours of the lines. They are distinguishable on light and dark backgrounds, and with
/// red-green colour blindness.
const COLOURS: [&str; 4] = ["#0072b2", "#e69f00", "#d55e00", "#cc79a7"];
/// The approximate number of grid intervals on the x axis.
const STEPS: f64 = 6.0;

/// A line chart.
pub(crate) struct Chart {
    pub(crate) title: String,
    /// The label of the x axis.
    pub(crate) x_label: &'static str,
    /// The unit of the y axis.
    pub(crate) y_unit: &'static str,
    pub(crate) lines: Vec<Line>,
}

/// One named line of a chart, with its points in ascending order of x.
#[derive(Clone, Debug)]
pub(crate) struct Line {
    pub(crate) name: &'static str,
    pub(crate) points: Vec<(f64, f64)>,
}

/// The mapping from data values to SVG coordinates.
struct Scale {
    /// The largest value on the x axis, which starts at 0.
    max_x: f64,
    /// The range of the y axis, as the exponents of the powers of ten that enclose all values.
    decades: (i32, i32),
}

impl Scale {
    fn new(lines: &[Line]) -> Scale {
        let points = || lines.iter().flat_map(|line| &line.points);
        let most = points().map(|&(x, _)| x).fold(1.0, f64::max);
        let least_up = points().map(|&(_, y)| y).fold(f64::INFINITY, f64::min).clamp(1e-3, 1e9);
        let most_up = points().map(|&(_, y)| y).fold(least_up, f64::max);
        let lowest = least_up.log10().floor() as i32;
        Scale { max_x: most, decades: (lowest, (most_up.log10().ceil() as i32).max(lowest + 1)) }
    }

    fn x(&self, value: f64) -> f64 {
        LEFT + value / self.max_x * (WIDTH - LEFT - RIGHT)
    }

    fn y(&self, value: f64) -> f64 {
        let (lowest, highest) = self.decades;
        let share = (value.max(1e-3).log10() - f64::from(lowest)) / f64::from(highest - lowest);
        HEIGHT - BOTTOM - share * (HEIGHT - TOP - BOTTOM)
    }
}

impl Chart {
    /// Renders the chart as an SVG document that adapts to light and dark colour schemes.
    pub(crate) fn svg(&self) -> String {
        let scale = Scale::new(&self.lines);
        let mut out = format!(
            "<svg xmlns='http://www.w3.org/2000/svg' viewBox='0 0 {WIDTH} {HEIGHT}' \
             font-family='sans-serif' font-size='12'>\n\
             <style>text{{fill:#222}}.grid{{stroke:#8886}}rect{{fill:#fff}}\
             @media(prefers-color-scheme:dark){{text{{fill:#ddd}}rect{{fill:#111}}}}</style>\n\
             <rect width='{WIDTH}' height='{HEIGHT}'/>\n"
        );
        text(&mut out, (LEFT, 22.0), "start", &self.title);
        self.axes(&mut out, &scale);
        for (line, colour) in self.lines.iter().zip(COLOURS.iter().cycle()) {
            draw(&mut out, &scale, line, colour);
        }
        out + "</svg>\n"
    }

    fn axes(&self, out: &mut String, scale: &Scale) {
        let (lowest, highest) = scale.decades;
        for decade in lowest..=highest {
            let value = 10_f64.powi(decade);
            let y = scale.y(value);
            rule(out, (LEFT, y), (WIDTH - RIGHT, y));
            text(out, (LEFT - 8.0, y + 4.0), "end", &format!("{value} {}", self.y_unit));
        }
        let step = round_step(scale.max_x / STEPS);
        let mut value = 0.0;
        while value <= scale.max_x {
            let x = scale.x(value);
            rule(out, (x, TOP), (x, HEIGHT - BOTTOM));
            text(out, (x, HEIGHT - BOTTOM + 18.0), "middle", &value.to_string());
            value += step;
        }
        text(out, (LEFT + (WIDTH - LEFT - RIGHT) / 2.0, HEIGHT - 12.0), "middle", self.x_label);
    }
}

/// Rounds `least` up to the next of 1, 2, 5, 10, 20, 50 and so on.
fn round_step(least: f64) -> f64 {
    let decade = 10_f64.powf(least.max(1.0).log10().floor());
    let factor = [1.0, 2.0, 5.0].into_iter().find(|factor| factor * decade >= least);
    factor.unwrap_or(10.0) * decade
}

fn rule(out: &mut String, (x1, y1): (f64, f64), (x2, y2): (f64, f64)) {
    writeln!(out, "<line class='grid' x1='{x1:.1}' y1='{y1:.1}' x2='{x2:.1}' y2='{y2:.1}'/>")
        .expect("a string takes everything");
}

/// Appends an SVG text element. The text is not escaped, so it must have no characters that are
/// special in XML.
fn text(out: &mut String, (x, y): (f64, f64), anchor: &str, text: &str) {
    writeln!(out, "<text x='{x:.1}' y='{y:.1}' text-anchor='{anchor}'>{text}</text>")
        .expect("a string takes everything");
}

fn draw(out: &mut String, scale: &Scale, line: &Line, colour: &str) {
    let points: Vec<String> =
        line.points.iter().map(|&(x, y)| format!("{:.1},{:.1}", scale.x(x), scale.y(y))).collect();
    writeln!(
        out,
        "<polyline fill='none' stroke='{colour}' stroke-width='2' points='{}'/>",
        points.join(" ")
    )
    .expect("a string takes everything");
    if let Some(&(x, y)) = line.points.last() {
        text(out, (scale.x(x) + 6.0, scale.y(y) + 4.0), "start", line.name);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chart_axes_increase_upwards_and_to_the_right() {
        let line = Line { name: "p50", points: vec![(1000.0, 0.5), (2000.0, 5.0), (4000.0, 50.0)] };
        let chart = Chart {
            title: "puts".to_owned(),
            x_label: "a second",
            y_unit: "ms",
            lines: vec![line],
        };
        let scale = Scale::new(&chart.lines);
        assert_eq!(scale.decades, (-1, 2));
        assert!(scale.x(1000.0) < scale.x(2000.0) && scale.y(0.5) > scale.y(5.0));
        // The y axis is logarithmic: equal factors have equal distances.
        assert!((scale.y(0.5) - scale.y(5.0) - (scale.y(5.0) - scale.y(50.0))).abs() < 1e-9);
        let svg = chart.svg();
        for part in ["<svg", ">puts<", ">p50<", ">100 ms<", ">0.1 ms<", ">4000<", "</svg>"] {
            assert!(svg.contains(part), "{part} in {svg}");
        }
    }

    #[test]
    fn empty_chart_renders() {
        let chart = Chart { title: String::new(), x_label: "", y_unit: "", lines: Vec::new() };
        let svg = chart.svg();
        assert!(!svg.contains("NaN") && !svg.contains("inf"), "{svg}");
    }

    #[test]
    fn axis_steps_are_round_numbers() {
        for (least, step) in [
            (0.3, 1.0),
            (1.0, 1.0),
            (3.0, 5.0),
            (6.0, 10.0),
            (1666.0, 2000.0),
            (30_000.0, 50_000.0),
        ] {
            assert!(
                (round_step(least) / step - 1.0).abs() < 1e-9,
                "{least}: {}",
                round_step(least)
            );
        }
    }
}
