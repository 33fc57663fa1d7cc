//! Formats and parses byte counts.

/// The units that sizes may be written in, largest first.
const MULTIPLES: [(&str, u64); 9] = [
    ("TiB", 1 << 40),
    ("TB", 1_000_000_000_000),
    ("GiB", 1 << 30),
    ("GB", 1_000_000_000),
    ("MiB", 1 << 20),
    ("MB", 1_000_000),
    ("KiB", 1 << 10),
    ("kB", 1_000),
    ("B", 1),
];

/// Formats a size in SI units, rounded as etcd rounds it: `20 kB`, `1.5 MB`.
pub fn byte_size(bytes: u64) -> String {
    const UNITS: [&str; 6] = ["kB", "MB", "GB", "TB", "PB", "EB"];
    if bytes < 1_000 {
        return format!("{bytes} B");
    }
    // The precision lost in `f64` can change at most the last printed digit of the size.
    let mut value = bytes as f64 / 1_000.0;
    let mut unit = 0;
    while value >= 1_000.0 && unit + 1 < UNITS.len() {
        value /= 1_000.0;
        unit += 1;
    }
    let name = UNITS.get(unit).copied().unwrap_or_default();
    let rounded = (value * 10.0 + 0.5).floor() / 10.0;
    if rounded < 10.0 { format!("{rounded:.1} {name}") } else { format!("{rounded:.0} {name}") }
}

/// Formats a size without rounding, with the unit that gives the smallest whole number.
pub fn exact_byte_size(bytes: u64) -> String {
    let unit =
        MULTIPLES.into_iter().find(|(_, size)| bytes >= *size && bytes.is_multiple_of(*size));
    let (name, size) = unit.unwrap_or(("B", 1));
    format!("{} {name}", bytes / size)
}

/// Parses `4096`, `10MB` or `1.5 GiB`. Case does not matter, and the `B` may be left out.
pub fn parse_byte_size(text: &str) -> Option<u64> {
    let end = text.find(|letter: char| !letter.is_ascii_digit() && letter != '.');
    let (number, unit) = text.split_at(end.unwrap_or(text.len()));
    let unit = unit.trim_start_matches(' ');
    let (_, size) = MULTIPLES.into_iter().find(|(name, _)| {
        unit.eq_ignore_ascii_case(name) || unit.eq_ignore_ascii_case(name.trim_end_matches('B'))
    })?;
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let digits: u128 = format!("{whole}{fraction}").parse().ok()?;
    let scale = 10_u128.checked_pow(u32::try_from(fraction.len()).ok()?)?;
    u64::try_from(digits.checked_mul(size.into())? / scale).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_parsed_exactly() {
        for (text, bytes) in [
            ("4096", 4096),
            ("7b", 7),
            ("10MB", 10_000_000),
            ("10m", 10_000_000),
            ("1.1 GB", 1_100_000_000),
            ("1.5GiB", 3 << 29),
            ("2Ki", 2048),
            ("18446744073709551615", u64::MAX),
        ] {
            assert_eq!(parse_byte_size(text), Some(bytes), "{text}");
            assert_eq!(parse_byte_size(&exact_byte_size(bytes)), Some(bytes), "{text}");
        }
        for text in ["", "MB", ".", "-1", "1.2.3", "1e3", "1 XB", "1MB/s", "1µ", "99999999TiB"] {
            assert_eq!(parse_byte_size(text), None, "{text}");
        }
    }

    #[test]
    fn an_exact_size_keeps_its_unit() {
        let shown = [0, 1001, 10_000_000, 1 << 30, 3 << 29].map(exact_byte_size);
        assert_eq!(shown, ["0 B", "1001 B", "10 MB", "1 GiB", "1536 MiB"]);
    }
}
