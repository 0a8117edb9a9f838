//! Draws ratios by the size of values as SVG, with a line for each series.

/// The colour and the dashes of each series.
const LINES: [(&str, &str); 5] =
    [("#555", "2 3"), ("#0b6bcb", "none"), ("#b45f06", "none"), ("#0b6bcb", "7 4"), ("#b45f06", "7 4")];

/// Each column has a size in bytes, and the ratios of the first series.
pub(crate) fn draw(series: &[&str], columns: &[(u64, Vec<f64>)]) -> String {
    let top = columns.iter().flat_map(|(_, ratios)| ratios).fold(1.2, |top, ratio| ratio.max(top));
    let (x, y) = (|size: u64| 70.0 + 130.0 * (size as f64 / 100.0).log10(), |ratio: f64| 310.0 - 270.0 * ratio / top);
    let text = |x: f64, y: f64, anchor: &str, text: &str| {
        format!("<text x='{x:.0}' y='{:.0}' text-anchor='{anchor}'>{text}</text>\n", y + 4.0)
    };
    let mut svg = "<svg xmlns='http://www.w3.org/2000/svg' viewBox='0 0 720 345' font-family='sans-serif' ".to_owned();
    svg += "font-size='12' fill='#333'>\n<rect width='100%' height='100%' fill='#fff'/>\n";
    svg += &text(50.0, 16.0, "start", "Processor time and memory as a ratio to the best peer; lower is better");
    for fifths in 0..=(top * 5.0) as u32 {
        let (ratio, colour) = (f64::from(fifths) / 5.0, if fifths == 5 { "#333" } else { "#e4e4e4" });
        svg += &format!("<path d='M50 {:.1}h520' stroke='{colour}'/>\n", y(ratio));
        svg += &text(42.0, y(ratio), "end", &format!("{ratio:.1}"));
    }
    for (size, _) in columns {
        let name = if *size < 1_000 { format!("{size} B") } else { format!("{} kB", size / 1_000) };
        svg += &text(x(*size), 326.0, "middle", &name);
    }
    for (place, (name, (colour, dashes))) in series.iter().zip(LINES).enumerate() {
        let points = || columns.iter().filter_map(|(size, ratios)| Some((x(*size), y(*ratios.get(place)?))));
        let line: Vec<_> = points().map(|(x, y)| format!("{x:.1} {y:.1}")).collect();
        let (line, legend) = (line.join(" "), 50.0 + 22.0 * place as f64);
        svg += &format!("<path d='M{line}M590 {legend}h30' fill='none' stroke='{colour}' stroke-width='2' ");
        svg += &format!("stroke-dasharray='{dashes}'/>\n{}", text(628.0, legend, "start", name));
        svg.extend(points().map(|(x, y)| format!("<circle cx='{x:.1}' cy='{y:.1}' r='3' fill='{colour}'/>\n")));
    }
    svg + "</svg>\n"
}
