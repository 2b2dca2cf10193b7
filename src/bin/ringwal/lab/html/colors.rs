//! Chart colours by role, shared by all pages.
//!
//! Charts are drawn in the light theme's colours. The page's CSS selects each colour by value and
//! replaces it with the role's variable, which the dark theme overrides.

use std::fmt::Write as _;

use plotters::style::RGBColor;

/// The role of a colour.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ChartColor {
    Log,
    /// A secondary metric of the log.
    LogFaint,
    /// The baseline WAL, or another series for comparison.
    Other,
    /// A raw baseline or reference line, drawn dashed.
    Limit,
    /// A third series.
    Third,
    Good,
    Fair,
    Bad,
    Neutral,
    Text,
    Muted,
    Grid,
    /// The chart's background.
    Ground,
}

impl ChartColor {
    /// Each role with its CSS variable, its light colour and its dark colour.
    const ALL: [(ChartColor, &'static str, u32, u32); 13] = [
        (ChartColor::Log, "log", 0x1f_6f_d6, 0x6e_aa_ff),
        (ChartColor::LogFaint, "log-faint", 0x8d_b9_ee, 0x3f_6d_ad),
        (ChartColor::Other, "other", 0xc8_5a_11, 0xf0_9a_55),
        (ChartColor::Limit, "limit", 0x7c_87_94, 0x8b_97_a5),
        (ChartColor::Third, "third", 0x12_86_7a, 0x4f_c3_b5),
        (ChartColor::Good, "good", 0x1a_7f_45, 0x58_c9_86),
        (ChartColor::Fair, "fair", 0xa0_6a_00, 0xe4_b3_4c),
        (ChartColor::Bad, "bad", 0xc0_2d_3a, 0xff_82_87),
        (ChartColor::Neutral, "neutral", 0x9a_a4_af, 0x6c_78_86),
        (ChartColor::Text, "text", 0x1c_23_2c, 0xe8_ec_f1),
        (ChartColor::Muted, "muted", 0x5d_68_75, 0x9d_a8_b5),
        (ChartColor::Grid, "grid", 0xe4_e8_ed, 0x2a_31_3a),
        (ChartColor::Ground, "ground", 0xfe_fe_ff, 0x17_1b_21),
    ];

    fn entry(self) -> &'static (ChartColor, &'static str, u32, u32) {
        // Every role has an entry, so the fallback is unreachable.
        ChartColor::ALL.iter().find(|entry| entry.0 == self).unwrap_or(&ChartColor::ALL[0])
    }

    /// The light theme's colour.
    pub(crate) fn rgb(self) -> RGBColor {
        let [blue, green, red, _] = self.entry().2.to_le_bytes();
        RGBColor(red, green, blue)
    }

    /// The name of the CSS variable.
    pub(crate) fn variable(self) -> &'static str {
        self.entry().1
    }
}

/// The CSS that sets the colour of each role in both themes.
pub(crate) fn style() -> String {
    let mut css = String::new();
    let variables = |of: fn(&(ChartColor, &str, u32, u32)) -> u32| -> String {
        ChartColor::ALL.iter().map(|entry| format!("--{}:#{:06x};", entry.1, of(entry))).collect()
    };
    // Writing to a string cannot fail.
    let _ = writeln!(css, ":root{{{}}}", variables(|entry| entry.2));
    let _ = writeln!(
        css,
        "@media (prefers-color-scheme:dark){{:root{{{}}}}}",
        variables(|entry| entry.3)
    );
    for (_, name, light, _) in ChartColor::ALL {
        let _ = writeln!(
            css,
            "svg [fill=\"#{light:06X}\"]{{fill:var(--{name})}}\
             svg [stroke=\"#{light:06X}\"]{{stroke:var(--{name})}}"
        );
    }
    let (_, _, limit, _) = ChartColor::Limit.entry();
    let _ = writeln!(css, "svg polyline[stroke=\"#{limit:06X}\"]{{stroke-dasharray:22 16}}");
    css
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_role_has_a_colour_of_its_own() {
        for (at, (color, name, light, _)) in ChartColor::ALL.iter().enumerate() {
            assert_eq!(color.variable(), *name);
            assert!(ChartColor::ALL[..at].iter().all(|other| other.2 != *light), "{name}");
            assert!(style().contains(&format!("--{name}:#{light:06x};")));
        }
        assert_eq!(ChartColor::Log.rgb(), RGBColor(0x1f, 0x6f, 0xd6));
    }
}
