//! Regular expressions as steps of an automaton, with the tree that assigns parts of a match to groups.
//!
//! Each [`Node`] of the tree is a range of steps: it matches a text if the automaton gets from the first of them to
//! the place behind the last. For `(a)+c` the steps are:
//!
//! ```text
//! 0 fork 1 3    matches before the last one
//! 1 one of a
//! 2 jump 0
//! 3 one of a    the last match, whose text the group gets
//! 4 one of c
//! ```
//!
//! A node that prefers matches of one length and has neither groups nor references needs no children. PostgreSQL builds
//! its tree by the same rules, and so the groups get the same texts.

use std::{ops::Range, sync::Arc};

use super::{
    syntax::{Bounds, CharacterSet, Position, Preference, Repeat, Syntax},
    too_complex,
};
use crate::Error;

/// Greatest number of steps, and of expressions that are compiled for them.
const STEPS_MAX: usize = 100_000;

/// A compiled expression.
#[derive(Debug)]
pub(super) struct Program {
    /// Steps of all nodes.
    pub(super) steps: Vec<Step>,
    /// The whole expression.
    pub(super) root: Node,
    /// True if references ignore the case of letters.
    pub(super) ignore_case: bool,
}

/// A step of the automaton. Unless it says otherwise, the next one follows.
#[derive(Debug)]
pub(super) enum Step {
    /// Consumes a character.
    OneOf(Arc<CharacterSet>),
    /// Continues at two steps.
    Fork(usize, usize),
    /// Continues at another step.
    Jump(usize),
    /// Continues only at some places.
    Position(Position),
    /// Continues at `next` if the steps between match before or behind the place; with `negated`, if they do not.
    Lookaround { behind: bool, negated: bool, next: usize },
}

/// A part of the expression that matches a part of the text.
#[derive(Debug)]
pub(super) struct Node {
    /// Its steps.
    pub(super) steps: Range<usize>,
    /// Form.
    pub(super) kind: NodeKind,
    /// Groups that get the text of this node.
    pub(super) captures: Vec<usize>,
    /// Groups of this node and all parts of it.
    pub(super) groups: Range<usize>,
    traits: Traits,
}

/// Form of a node.
#[derive(Debug)]
pub(super) enum NodeKind {
    /// Nothing within it matters.
    Plain,
    /// Two nodes, one after the other.
    Sequence(Box<(Node, Node)>),
    /// One of several nodes.
    Choice(Vec<Node>),
    /// Several matches of a node.
    Repeat(Box<Node>, Bounds),
    /// Text of a group, repeated.
    Reference(usize, Bounds),
}

/// Properties of an expression that decide how its parts match.
#[derive(Clone, Copy, Debug, Default)]
struct Traits {
    /// Preference of the first part that has one.
    preference: Option<Preference>,
    /// True if parts differ in their preference.
    mixed: bool,
    /// True if there are groups.
    captures: bool,
    /// True if there are references to groups.
    references: bool,
}

impl Traits {
    /// Returns the properties of an expression with these parts.
    fn combine(self, other: Self) -> Self {
        let differ = matches!((self.preference, other.preference), (Some(a), Some(b)) if a != b);
        Self {
            preference: self.preference.or(other.preference),
            mixed: self.mixed || other.mixed || differ,
            captures: self.captures || other.captures,
            references: self.references || other.references,
        }
    }

    const fn prefers(preference: Option<Preference>) -> Self {
        Self { preference, mixed: false, captures: false, references: false }
    }

    /// Returns true if the parts of the expression matter.
    const fn is_structured(self) -> bool {
        self.mixed || self.captures || self.references
    }
}

impl Node {
    const fn plain(steps: Range<usize>, traits: Traits) -> Self {
        Self { steps, kind: NodeKind::Plain, captures: Vec::new(), groups: 0..0, traits }
    }

    /// Returns true if the shortest match comes first.
    pub(super) fn prefers_shorter(&self) -> bool {
        self.traits.preference == Some(Preference::Shorter)
    }

    /// Joins two nodes that follow one another.
    fn then(self, next: Self) -> Self {
        Self {
            steps: self.steps.start..next.steps.end,
            captures: Vec::new(),
            groups: join_groups(&self.groups, &next.groups),
            traits: self.traits.combine(next.traits),
            kind: NodeKind::Sequence(Box::new((self, next))),
        }
    }
}

/// Returns the range of two neighbouring ranges, of which either may be empty.
fn join_groups(a: &Range<usize>, b: &Range<usize>) -> Range<usize> {
    match (a.is_empty(), b.is_empty()) {
        (true, _) => b.clone(),
        (_, true) => a.clone(),
        _ => a.start.min(b.start)..a.end.max(b.end),
    }
}

impl Program {
    /// Compiles an expression.
    pub(super) fn new(syntax: &Syntax, ignore_case: bool) -> Result<Self, Error> {
        let mut compiler = Compiler { steps: Vec::new(), compiled: 0, is_in_reference: false };
        let root = compiler.compile(syntax)?;
        Ok(Self { steps: compiler.steps, root, ignore_case })
    }
}

/// Appends steps.
struct Compiler {
    steps: Vec<Step>,
    /// Number of expressions so far, counted again for each repetition.
    compiled: usize,
    /// True within the copy of a group for a reference, which repeats its text at any place.
    is_in_reference: bool,
}

impl Compiler {
    /// Compiles an expression behind the steps so far.
    fn compile(&mut self, syntax: &Syntax) -> Result<Node, Error> {
        self.compiled += 1;
        if self.compiled > STEPS_MAX {
            return Err(too_complex());
        }
        let start = self.steps.len();
        match syntax {
            Syntax::Empty => {}
            Syntax::Position(_) | Syntax::Lookaround(_) if self.is_in_reference => {}
            Syntax::OneOf(set) => self.steps.push(Step::OneOf(Arc::clone(set))),
            Syntax::Position(position) => self.steps.push(Step::Position(*position)),
            Syntax::Lookaround(look) => {
                let behind = look.behind;
                let negated = look.negated;
                self.steps.push(Step::Lookaround { behind, negated, next: 0 });
                self.compile(&look.syntax)?;
                let next = self.steps.len();
                self.replace(start, Step::Lookaround { behind, negated, next });
            }
            Syntax::Group(group, syntax) => {
                let mut node = self.compile(syntax)?;
                node.captures.push(*group);
                node.groups = join_groups(&(*group..*group + 1), &node.groups);
                node.traits.captures = true;
                return Ok(node);
            }
            Syntax::Reference(group, syntax) => {
                return self.reference(*group, syntax, Bounds { min: 1, max: Some(1) }, None);
            }
            Syntax::Repeat(repeat) => return self.repeat(repeat),
            Syntax::Sequence(items) => return self.sequence(items),
            Syntax::Choice(branches) => return self.choice(branches),
        }
        Ok(Node::plain(start..self.steps.len(), Traits::default()))
    }

    fn replace(&mut self, at: usize, step: Step) {
        if let Some(old) = self.steps.get_mut(at) {
            *old = step;
        }
    }

    /// Compiles expressions that follow one another. Neighbours that need no children become one node.
    fn sequence(&mut self, items: &[Syntax]) -> Result<Node, Error> {
        let start = self.steps.len();
        let mut nodes = Vec::new();
        let mut plain = Node::plain(start..start, Traits::default());
        for item in items {
            let node = self.compile(item)?;
            let end = node.steps.end;
            let traits = plain.traits.combine(node.traits);
            if !traits.is_structured() {
                plain = Node::plain(plain.steps.start..end, traits);
                continue;
            }
            let before = std::mem::replace(&mut plain, Node::plain(end..end, Traits::default()));
            nodes.extend(Some(before).filter(|before| !before.steps.is_empty()));
            nodes.push(node);
        }
        let mut nodes = nodes.into_iter().rev();
        let last = match plain.steps.is_empty() {
            true => nodes.next().unwrap_or(plain),
            false => plain,
        };
        Ok(nodes.fold(last, |next, node| node.then(next)))
    }

    /// Compiles a choice, which always prefers the longest match.
    fn choice(&mut self, branches: &[Syntax]) -> Result<Node, Error> {
        let start = self.steps.len();
        let mut traits = Traits::prefers(Some(Preference::Longer));
        let mut groups = 0..0;
        let mut nodes = Vec::with_capacity(branches.len());
        let mut jumps = Vec::with_capacity(branches.len());
        for branch in branches {
            let fork = self.steps.len();
            self.steps.push(Step::Jump(fork + 1));
            let node = self.compile(branch)?;
            traits = traits.combine(node.traits);
            groups = join_groups(&groups, &node.groups);
            nodes.push(node);
            jumps.push(self.steps.len());
            self.steps.push(Step::Jump(0));
            if nodes.len() < branches.len() {
                self.replace(fork, Step::Fork(fork + 1, self.steps.len()));
            }
        }
        let end = self.steps.len();
        for jump in jumps {
            self.replace(jump, Step::Jump(end));
        }
        let mut node = Node::plain(start..end, traits);
        if traits.is_structured() {
            node.kind = NodeKind::Choice(nodes);
            node.groups = groups;
        }
        Ok(node)
    }

    /// Compiles a reference to a group as the expression of the group, which matches at least the same texts.
    fn reference(
        &mut self,
        group: usize,
        syntax: &Syntax,
        bounds: Bounds,
        preference: Option<Preference>,
    ) -> Result<Node, Error> {
        let start = self.steps.len();
        let outer = std::mem::replace(&mut self.is_in_reference, true);
        self.copies(syntax, bounds)?;
        self.is_in_reference = outer;
        let traits = Traits { references: true, ..Traits::prefers(preference) };
        let mut node = Node::plain(start..self.steps.len(), traits);
        node.kind = NodeKind::Reference(group, bounds);
        Ok(node)
    }

    /// Compiles a repetition.
    fn repeat(&mut self, repeat: &Repeat) -> Result<Node, Error> {
        let Repeat { syntax, bounds, preference } = repeat;
        if let Syntax::Reference(group, syntax) = syntax {
            return self.reference(*group, syntax, *bounds, *preference);
        }
        let start = self.steps.len();
        let Some(before) = bounds.min.checked_sub(1) else {
            let child = self.copies(syntax, *bounds)?;
            return Ok(self.repeated(start, child, *bounds, *preference));
        };
        if before == 0 && bounds.max.is_none() && !syntax.has_groups() {
            let child = self.compile(syntax)?;
            self.steps.push(Step::Fork(start, self.steps.len() + 1));
            return Ok(self.repeated(start, Some(child), *bounds, *preference));
        }
        // The last match is compiled on its own: groups get its texts.
        self.copies(syntax, Bounds { min: before, max: bounds.max.map(|max| max - 1) })?;
        let middle = self.steps.len();
        let last = self.compile(syntax)?;
        let own = last.traits;
        let vacuous = preference.is_none()
            || own.preference.is_none() && !own.mixed
            || own.preference == *preference && !own.mixed;
        if bounds.max == Some(1) && vacuous {
            let traits = Traits::prefers(*preference).combine(own);
            return Ok(Node { traits, ..last });
        }
        if own.references || !own.captures {
            return Ok(self.repeated(start, Some(last), *bounds, *preference));
        }
        let traits = Traits::prefers(*preference).combine(own);
        let before = Node::plain(start..middle, Traits::prefers(traits.preference));
        Ok(Node { traits, ..before.then(last) })
    }

    /// Returns the node for all steps from `start`, which match `child` several times.
    fn repeated(
        &self,
        start: usize,
        child: Option<Node>,
        bounds: Bounds,
        preference: Option<Preference>,
    ) -> Node {
        let mut node = Node::plain(start..self.steps.len(), Traits::prefers(preference));
        if let Some(child) = child {
            node.traits = node.traits.combine(child.traits);
            if child.traits.captures || child.traits.references {
                node.groups = child.groups.clone();
                node.kind = NodeKind::Repeat(Box::new(child), bounds);
            }
        }
        node
    }

    /// Compiles an expression as often as it must match, then as often as it may. Returns the node of one copy.
    fn copies(&mut self, syntax: &Syntax, bounds: Bounds) -> Result<Option<Node>, Error> {
        let mut node = None;
        for _ in 0..bounds.min {
            node = Some(self.compile(syntax)?);
        }
        let mut forks = Vec::new();
        let optional = bounds.max.map_or(1, |max| max - bounds.min);
        for _ in 0..optional {
            forks.push(self.steps.len());
            self.steps.push(Step::Fork(0, 0));
            node = Some(self.compile(syntax)?);
        }
        if bounds.max.is_none() {
            self.steps.extend(forks.first().map(|fork| Step::Jump(*fork)));
        }
        let end = self.steps.len();
        for fork in forks {
            self.replace(fork, Step::Fork(fork + 1, end));
        }
        Ok(node)
    }
}
