//! The file of a grade: the command that has made it, and a line for each mutant.

use std::collections::BTreeMap;
use std::fmt;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Campaign,
    OtherTests,
    /// No test failed, but a plan of the campaign costs clearly more.
    Cost,
    /// The campaign ran it, and no test failed.
    Survived,
    /// The campaign did not run it, and no other test failed.
    NotReached,
}

/// Each [`Verdict`] with its words, in the order of their declaration.
const VERDICTS: [(Verdict, &str); 5] = [
    (Verdict::Campaign, "killed by the campaign"),
    (Verdict::OtherTests, "killed only by other tests"),
    (Verdict::Cost, "killed only by its cost"),
    (Verdict::Survived, "survived"),
    (Verdict::NotReached, "not reached"),
];

/// What has become of one mutant. Its line has these fields between tabs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Line {
    pub(super) number: usize,
    pub(super) verdict: Verdict,
    pub(super) site: String,
    /// How many seeds it has met, and what has killed it.
    pub(super) evidence: String,
}

impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let words = VERDICTS[self.verdict as usize].1;
        let evidence = self.evidence.replace(char::is_control, " ");
        write!(f, "{}\t{words}\t{}\t{evidence}", self.number, self.site)
    }
}

impl Line {
    fn parse(text: &str) -> Option<Line> {
        let [number, words, site, evidence] = Vec::from_iter(text.split('\t')).try_into().ok()?;
        Some(Line {
            number: number.parse().ok()?,
            verdict: VERDICTS.iter().find(|known| known.1 == words)?.0,
            site: site.into(),
            evidence: evidence.into(),
        })
    }
}

/// The verdicts of one grade.
#[derive(Debug, PartialEq)]
pub(super) struct Verdicts {
    command: String,
    pub(super) lines: BTreeMap<usize, Line>,
}

/// The last line of a file that has all its mutants.
const COMPLETE: &str = "# complete";

impl Verdicts {
    /// What `command` begins with, given the lines of its file. It continues its own grade, and
    /// replaces a complete one. Errors: the file has another grade that is unfinished, or none.
    pub(super) fn resume(command: &str, file: &[String]) -> Result<Verdicts, String> {
        let mut verdicts = Verdicts {
            command: command.into(),
            lines: BTreeMap::new(),
        };
        let Some((head, rest)) = file.split_first() else {
            return Ok(verdicts);
        };
        let earlier = head.strip_prefix("# ").ok_or("it is no grade")?;
        if rest.last().is_some_and(|last| last == COMPLETE) {
            return Ok(verdicts);
        }
        if earlier != command && !rest.is_empty() {
            return Err(format!("it is unfinished: run `{earlier}`, or delete it"));
        }
        for text in rest {
            let line = Line::parse(text).ok_or_else(|| format!("not a verdict: {text}"))?;
            verdicts.lines.insert(line.number, line);
        }
        Ok(verdicts)
    }

    /// The lines of the file, in the order of the mutants.
    pub(super) fn file(&self, is_complete: bool) -> Vec<String> {
        let mut file = vec![format!("# {}", self.command)];
        file.extend(self.lines.values().map(Line::to_string));
        file.extend(is_complete.then(|| COMPLETE.into()));
        file
    }

    /// The count of each verdict, and what is missed.
    pub(super) fn totals(&self) -> Vec<String> {
        let count = |verdict| {
            self.lines
                .values()
                .filter(|it| it.verdict == verdict)
                .count()
        };
        let each = VERDICTS.map(|(verdict, words)| format!("{:4} {words}", count(verdict)));
        let all = self.lines.len();
        let by_campaign = all - count(Verdict::Campaign);
        let by_tests = by_campaign - count(Verdict::OtherTests);
        let missed = format!(
            "the campaign alone misses {by_campaign} of {all}, and all tests miss {by_tests}"
        );
        each.into_iter().chain([missed]).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const COMMAND: &str = "cargo grade 1f";

    /// It has a mutant for each verdict.
    fn verdicts() -> Verdicts {
        let line = |(number, (verdict, _))| {
            let (site, evidence) = ("x.rs:4 skips `f();`".into(), "met 2 seeds".into());
            let line = Line {
                number,
                verdict,
                site,
                evidence,
            };
            (number, line)
        };
        Verdicts {
            command: COMMAND.into(),
            lines: (8..).zip(VERDICTS).map(line).collect(),
        }
    }

    #[test]
    fn an_unfinished_grade_is_continued_and_never_replaced() {
        let mut file = verdicts().file(false);
        assert_eq!(file[4], "11\tsurvived\tx.rs:4 skips `f();`\tmet 2 seeds");
        file.swap(1, 3);
        assert_eq!(Verdicts::resume(COMMAND, &file), Ok(verdicts()));
        let refusal = Verdicts::resume("cargo grade 2e", &file).unwrap_err();
        assert!(refusal.contains("run `cargo grade 1f`"), "{refusal}");
    }

    #[test]
    fn a_complete_grade_is_replaced() {
        for command in [COMMAND, "cargo grade 2e"] {
            let new = Verdicts::resume(command, &verdicts().file(true)).unwrap();
            assert_eq!(new.file(false), [format!("# {command}")]);
        }
    }

    #[test]
    fn another_file_is_refused() {
        assert!(Verdicts::resume(COMMAND, &["[package]".into()]).is_err());
        let file = [format!("# {COMMAND}"), "8\tlost\tx.rs\t".into()];
        assert!(Verdicts::resume(COMMAND, &file).is_err());
    }

    #[test]
    fn the_message_of_a_failure_stays_in_its_field() {
        let mut line = verdicts().lines[&8].clone();
        line.evidence = "left\tright\nend".into();
        let read = Line::parse(&line.to_string()).unwrap();
        assert_eq!(read.evidence, "left right end");
    }

    #[test]
    fn a_kill_by_cost_is_still_missed_by_the_tests() {
        let totals = verdicts().totals();
        assert_eq!(totals[2], "   1 killed only by its cost");
        let missed = "the campaign alone misses 4 of 5, and all tests miss 3";
        assert_eq!(totals[5], missed);
    }
}
