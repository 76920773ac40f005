//! Search for the end of a match and for the texts of its groups.

use std::ops::Range;

use super::{
    Match, next_character,
    program::{Node, NodeKind, Program, Step},
    syntax::{Bounds, Position},
};
use crate::functions::text::{character_class::is_alphanumeric, letter_case::lower_character};

/// Memory that searches use again.
#[derive(Debug, Default)]
pub(super) struct Workspace {
    free: Vec<Threads>,
}

/// Steps at which the automaton stands at one place in the text.
#[derive(Debug, Default)]
struct Threads {
    /// Steps that consume a character.
    waiting: Vec<usize>,
    /// Steps reached at this place have its number.
    reached: Vec<u32>,
    number: u32,
    /// Steps still to follow.
    pending: Vec<usize>,
    /// True if the expression has matched up to this place.
    matched: bool,
}

impl Threads {
    /// Forgets all steps.
    fn clear(&mut self, steps: usize) {
        self.waiting.clear();
        self.matched = false;
        self.number = self.number.wrapping_add(1);
        if self.number == 0 || self.reached.len() < steps {
            self.number = 1;
            self.reached.clear();
            self.reached.resize(steps, 0);
        }
    }

    /// Notes a step. Returns false if it was reached before.
    fn reach(&mut self, step: usize) -> bool {
        match self.reached.get_mut(step) {
            Some(number) if *number != self.number => {
                *number = self.number;
                true
            }
            _ => false,
        }
    }
}

/// Places where a match may end, in the order of preference of a node.
#[derive(Clone, Debug)]
struct Ends {
    begin: usize,
    /// First and last place; `None` when all were tried.
    places: Option<(usize, usize)>,
}

/// Search at one place of a text.
pub(super) struct Matcher<'a> {
    program: &'a Program,
    workspace: &'a mut Workspace,
    text: &'a str,
    groups: Vec<Option<Range<usize>>>,
}

impl<'a> Matcher<'a> {
    /// Prepares a search.
    pub(super) fn new(
        program: &'a Program,
        workspace: &'a mut Workspace,
        text: &'a str,
        groups: usize,
    ) -> Self {
        Self { program, workspace, text, groups: vec![None; groups] }
    }

    /// Returns the preferred match that begins at `begin`.
    pub(super) fn match_at(mut self, begin: usize) -> Option<Match> {
        let root = &self.program.root;
        let mut ends = Ends { begin, places: Some((begin, self.text.len())) };
        loop {
            let span = begin..self.next_end(root, &mut ends)?;
            if self.assign(root, &span) {
                return Some(Match { span, groups: self.groups });
            }
        }
    }

    /// Returns the next place where a match of a node may end.
    fn next_end(&mut self, node: &Node, ends: &mut Ends) -> Option<usize> {
        let (first, last) = ends.places?;
        let shorter = node.prefers_shorter();
        let search = Search { begin: ends.begin, first, last, shorter, anywhere: false };
        let end = self.find_end(&node.steps, search);
        ends.places = end.and_then(|end| match shorter {
            true => next_character(self.text, end).map(|next| (next, last)),
            false => self
                .text
                .get(first..end)?
                .char_indices()
                .next_back()
                .map(|(at, _)| (first, first + at)),
        });
        ends.places = ends.places.filter(|(first, last)| first <= last);
        end
    }

    /// Returns true if a node matches exactly this part of the text.
    fn matches(&mut self, node: &Node, span: &Range<usize>) -> bool {
        let begin = span.start;
        let end = span.end;
        let search = Search { begin, first: end, last: end, shorter: false, anywhere: false };
        self.find_end(&node.steps, search).is_some()
    }

    /// Assigns the parts of a match to the groups within a node. Returns false if the text does not match after all,
    /// because of a reference to a group.
    fn assign(&mut self, node: &Node, span: &Range<usize>) -> bool {
        self.clear_groups(node);
        let matched = match &node.kind {
            NodeKind::Plain => true,
            NodeKind::Sequence(parts) => self.assign_sequence(&parts.0, &parts.1, span),
            NodeKind::Choice(branches) => branches
                .iter()
                .any(|branch| self.matches(branch, span) && self.assign(branch, span)),
            NodeKind::Repeat(child, bounds) => self.assign_repeat(child, *bounds, span),
            NodeKind::Reference(group, bounds) => self.is_repetition(*group, *bounds, span),
        };
        if !matched {
            self.clear_groups(node);
            return false;
        }
        for group in &node.captures {
            if let Some(place) = self.groups.get_mut(*group) {
                *place = Some(span.clone());
            }
        }
        true
    }

    fn clear_groups(&mut self, node: &Node) {
        if let Some(groups) = self.groups.get_mut(node.groups.clone()) {
            groups.fill(None);
        }
    }

    fn assign_sequence(&mut self, first: &Node, second: &Node, span: &Range<usize>) -> bool {
        let mut ends = Ends { begin: span.start, places: Some((span.start, span.end)) };
        while let Some(middle) = self.next_end(first, &mut ends) {
            let rest = middle..span.end;
            if self.matches(second, &rest)
                && self.assign(first, &(span.start..middle))
                && self.assign(second, &rest)
            {
                return true;
            }
        }
        false
    }

    /// Divides a text into matches of `child`. Keeps the places still to try for each of them on a stack of its own,
    /// since there may be as many as characters.
    fn assign_repeat(&mut self, child: &Node, bounds: Bounds, span: &Range<usize>) -> bool {
        if span.is_empty() && bounds.min == 0 {
            // No match is needed, but a child that prefers long matches gets an empty one if it can.
            if !child.prefers_shorter() && self.matches(child, span) {
                self.assign(child, span);
            }
            return true;
        }
        let min = bounds.min.max(1);
        let mut stack = vec![Ends { begin: span.start, places: Some((span.start, span.end)) }];
        while let Some(ends) = stack.last_mut() {
            let begin = ends.begin;
            let Some(end) = self.next_end(child, ends) else {
                stack.pop();
                continue;
            };
            let count = stack.len();
            let is_last = end == span.end;
            // An empty match only helps to reach the minimum. As in PostgreSQL, none follows the match that ends the text.
            let rest =
                || self.text.get(end..span.end).map_or(0, |rest| rest.chars().take(min).count());
            let is_useless = match is_last {
                true => count < min,
                false => end == begin && (count >= min || min - count < rest()),
            };
            if is_useless || !self.assign(child, &(begin..end)) {
                continue;
            }
            if is_last {
                return true;
            }
            if bounds.max.is_none_or(|max| count < max) {
                stack.push(Ends { begin: end, places: Some((end, span.end)) });
            }
        }
        false
    }

    /// Returns true if a part of the text repeats the text of a group.
    fn is_repetition(&self, group: usize, bounds: Bounds, span: &Range<usize>) -> bool {
        let part = |span: &Range<usize>| self.text.get(span.clone());
        let group = self.groups.get(group).and_then(Option::as_ref).and_then(part);
        let Some(group) = group else { return false };
        let Some(mut rest) = part(span) else { return false };
        if group.is_empty() || rest.is_empty() {
            return rest.is_empty() && (group.is_empty() || bounds.min == 0);
        }
        let mut count = 0;
        while !rest.is_empty() {
            let Some(next) = strip_text(rest, group, self.program.ignore_case) else {
                return false;
            };
            rest = next;
            count += 1;
        }
        count >= bounds.min && bounds.max.is_none_or(|max| count <= max)
    }

    /// Runs the automaton. Returns the longest or shortest match, unless none ends between `first` and `last`.
    fn find_end(&mut self, steps: &Range<usize>, search: Search) -> Option<usize> {
        let size = self.program.steps.len();
        let mut now = self.workspace.free.pop().unwrap_or_default();
        let mut next = self.workspace.free.pop().unwrap_or_default();
        now.clear(size);
        self.follow(&mut now, steps.start, steps.end, search.begin);
        let mut at = search.begin;
        let mut found = None;
        let mut characters = self.text.get(at..search.last).unwrap_or_default().chars();
        loop {
            if now.matched && at >= search.first {
                found = Some(at);
                if search.shorter {
                    break;
                }
            }
            let Some(character) = characters.next() else { break };
            if now.waiting.is_empty() && !search.anywhere {
                break;
            }
            at += character.len_utf8();
            next.clear(size);
            for step in &now.waiting {
                if let Some(Step::OneOf(set)) = self.program.steps.get(*step)
                    && set.contains(character)
                {
                    self.follow(&mut next, step + 1, steps.end, at);
                }
            }
            if search.anywhere {
                self.follow(&mut next, steps.start, steps.end, at);
            }
            std::mem::swap(&mut now, &mut next);
        }
        self.workspace.free.extend([now, next]);
        found
    }

    /// Follows all steps that consume nothing, up to those that wait for a character.
    fn follow(&mut self, threads: &mut Threads, step: usize, end: usize, at: usize) {
        let program = self.program;
        threads.pending.push(step);
        while let Some(step) = threads.pending.pop() {
            if step == end {
                threads.matched = true;
                continue;
            }
            if !threads.reach(step) {
                continue;
            }
            match program.steps.get(step) {
                Some(Step::OneOf(_)) => threads.waiting.push(step),
                Some(Step::Fork(a, b)) => threads.pending.extend([*a, *b]),
                Some(Step::Jump(next)) => threads.pending.push(*next),
                Some(Step::Position(position)) if self.is_at(*position, at) => {
                    threads.pending.push(step + 1);
                }
                Some(Step::Lookaround { behind, negated, next })
                    if self.looks(&(step + 1..*next), *behind, at) != *negated =>
                {
                    threads.pending.push(*next);
                }
                _ => {}
            }
        }
    }

    /// Returns true if steps match a text that ends at `at`, or one that begins there.
    fn looks(&mut self, steps: &Range<usize>, behind: bool, at: usize) -> bool {
        let search = match behind {
            true => Search { begin: 0, first: at, last: at, shorter: true, anywhere: true },
            false => {
                let last = self.text.len();
                Search { begin: at, first: at, last, shorter: true, anywhere: false }
            }
        };
        self.find_end(steps, search).is_some()
    }

    /// Returns true if a place has a property.
    fn is_at(&self, position: Position, at: usize) -> bool {
        let (before, behind) = self.text.split_at_checked(at).unwrap_or_default();
        let is_word = |one: char| one == '_' || is_alphanumeric(one);
        let starts = || behind.starts_with(is_word);
        let ends = || before.ends_with(is_word);
        match position {
            Position::TextStart => before.is_empty(),
            Position::TextEnd => behind.is_empty(),
            Position::LineStart => before.is_empty() || before.ends_with('\n'),
            Position::LineEnd => behind.is_empty() || behind.starts_with('\n'),
            Position::WordStart => starts() && !ends(),
            Position::WordEnd => ends() && !starts(),
            Position::WordBoundary => starts() != ends(),
            Position::NoWordBoundary => starts() == ends(),
        }
    }
}

/// Request for the end of a match.
#[derive(Clone, Copy, Debug)]
struct Search {
    begin: usize,
    /// First and last place where the match may end.
    first: usize,
    last: usize,
    /// True for the first possible end, else the last one.
    shorter: bool,
    /// True if the match may also begin later.
    anywhere: bool,
}

/// Returns the rest of a text behind `prefix`.
fn strip_text<'a>(text: &'a str, prefix: &str, ignore_case: bool) -> Option<&'a str> {
    if !ignore_case {
        return text.strip_prefix(prefix);
    }
    let mut rest = text.chars();
    let same = prefix
        .chars()
        .all(|one| rest.next().is_some_and(|other| lower_character(one) == lower_character(other)));
    same.then_some(rest.as_str())
}
