//! C26: at every snapshot, a continuous aggregate shows what its definition gives over the rows, and no group twice.

use super::{Verdict, evidence::Evidence, violation};
use crate::history::{Action, Answer};

pub(super) fn check(evidence: &Evidence) -> Verdict {
    let mut verdict = Verdict::new("C26", "continuous aggregates match their rows");
    for op in &evidence.ops {
        if let (Action::Rollup(view), Answer::Rollup { shown, defined, .. }) =
            (&op.action, &op.answer)
        {
            verdict.fact(shown == defined, || {
                let equal =
                    shown.iter().zip(defined).take_while(|(one, other)| one == other).count();
                let [shown, defined] = [shown, defined]
                    .map(|lines| lines.get(equal).map_or("nothing", String::as_str));
                let what =
                    format!("view {} shows {shown} where its rows give {defined}", view.name());
                violation(what, &[op.id])
            });
        }
    }
    verdict
}

#[cfg(test)]
mod tests {
    use super::{super::plant::Plant, *};
    use crate::history::{Outcome, RollupView};

    #[test]
    fn stale_missing_and_double_groups_are_found() {
        let lines = |text: &str| text.split(' ').map(str::to_owned).collect();
        for (shown, found) in [("a|1 b|2", 0), ("a|1 b|3", 1), ("a|1", 1), ("a|1 b|2 b|2", 1)] {
            let mut plant = Plant::default();
            let answer =
                Answer::Rollup { at: Some(5), shown: lines(shown), defined: lines("a|1 b|2") };
            plant.op((0, 1), Action::Rollup(RollupView::Fine), Outcome::Ok, answer);
            assert_eq!(plant.verdict("C26").found, found, "{shown}");
        }
    }
}
