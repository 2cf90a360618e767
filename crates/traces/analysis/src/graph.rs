//! The spans of one trace as a forest.
//!
//! Any input becomes a forest in which every walk terminates. Duplicates of a span are excluded, and where
//! several spans have one id the [index](SpanIndex) resolves the parents. A span whose parent is missing is an
//! orphan, which is the top of a tree like a root. In a cycle of parents, the span that starts first is cut off
//! from its parent and becomes a top too. The [report](crate::GraphReport) lists cycles and duplicates.
//!
//! The index takes n log n, all else is linear, and nothing recurses.

use quorate_trace::SpanId;
use quorate_trace::wire::Span;

use crate::index::{Parent, SpanIndex};
use crate::times;

/// No span.
pub(crate) const NONE: u32 = u32::MAX;

/// An index over the spans of one trace. Spans are named by their position in the slice.
#[derive(Clone, Debug)]
pub struct Graph<'t, 's> {
    spans: &'t [Span<'s>],
    index: SpanIndex,
    parent: Vec<u32>,
    /// `children[first_child[i]..first_child[i + 1]]` are the children of i.
    first_child: Vec<u32>,
    children: Vec<u32>,
    /// Parents before their children.
    order: Vec<u32>,
    roots: Vec<u32>,
    orphans: Vec<u32>,
    cycles: Vec<Vec<u32>>,
}

impl<'t, 's> Graph<'t, 's> {
    /// Builds the forest from the spans of one trace, which must be fewer than `u32::MAX`.
    pub fn new(spans: &'t [Span<'s>]) -> Self {
        debug_assert!(spans.len() < NONE as usize);
        let mut graph = Graph {
            spans,
            index: SpanIndex::new(spans),
            parent: vec![NONE; spans.len()],
            first_child: Vec::new(),
            children: Vec::new(),
            order: Vec::with_capacity(spans.len()),
            roots: Vec::new(),
            orphans: Vec::new(),
            cycles: Vec::new(),
        };
        graph.find_parents();
        graph.cut_cycles();
        graph.find_children();
        graph.put_in_order();
        graph
    }

    pub fn spans(&self) -> &'t [Span<'s>] {
        self.spans
    }

    /// The span at this position.
    pub fn span(&self, at: u32) -> &'t Span<'s> {
        &self.spans[at as usize]
    }

    /// Position of the span with this id; the caller's, if both sides of a call share the id.
    pub fn find(&self, id: SpanId) -> Option<u32> {
        self.index.find(id)
    }

    /// The spans by their ids.
    pub fn index(&self) -> &SpanIndex {
        &self.index
    }

    /// The parent; none for roots, orphans, copies, and where a cycle was cut.
    pub fn parent(&self, at: u32) -> Option<u32> {
        let parent = self.parent[at as usize];
        (parent != NONE).then_some(parent)
    }

    /// The children, ordered by start time.
    pub fn children(&self, at: u32) -> &[u32] {
        let (from, to) = (
            self.first_child[at as usize],
            self.first_child[at as usize + 1],
        );
        &self.children[from as usize..to as usize]
    }

    /// The span, then its ancestors from the nearest up.
    pub fn and_above(&self, at: u32) -> impl Iterator<Item = u32> + '_ {
        std::iter::successors(Some(at), |at| self.parent(*at))
    }

    /// Spans that name no parent.
    pub fn roots(&self) -> &[u32] {
        &self.roots
    }

    /// Spans whose parent is missing.
    pub fn orphans(&self) -> &[u32] {
        &self.orphans
    }

    /// Cycles of parent references, each listed upwards from the span at which it was cut.
    pub fn cycles(&self) -> &[Vec<u32>] {
        &self.cycles
    }

    /// Excluded duplicates, each paired with the span that is kept.
    pub fn duplicates(&self) -> &[(u32, u32)] {
        self.index.copies()
    }

    /// Whether the span is part of the forest, not a copy of another.
    pub fn contains(&self, at: u32) -> bool {
        self.index.contains(at)
    }

    /// The tops of all trees: roots, orphans, and where cycles were cut.
    pub fn tops(&self) -> &[u32] {
        let tops = self.roots.len() + self.orphans.len() + self.cycles.len();
        &self.order[..tops]
    }

    /// All spans of the forest, parents before their children, nearer to the top first.
    pub fn topological_order(&self) -> &[u32] {
        &self.order
    }

    fn find_parents(&mut self) {
        let mut copies = self.index.copies().iter().map(|(at, _)| *at).peekable();
        for at in 0..self.spans.len() as u32 {
            if copies.next_if_eq(&at).is_some() {
                continue;
            }
            match self.index.parent(self.spans, at) {
                Parent::Root => self.roots.push(at),
                Parent::Missing => self.orphans.push(at),
                Parent::At(parent) => self.parent[at as usize] = parent,
            }
        }
    }

    /// Walks up from every span until it meets an earlier walk, or its own.
    fn cut_cycles(&mut self) {
        let mut walk_of = vec![0_u32; self.spans.len()];
        for from in 0..self.spans.len() as u32 {
            let mut at = from;
            while at != NONE && walk_of[at as usize] == 0 {
                walk_of[at as usize] = from + 1;
                at = self.parent[at as usize];
            }
            if at != NONE && walk_of[at as usize] == from + 1 {
                self.cut_cycle(at);
            }
        }
    }

    fn cut_cycle(&mut self, member: u32) {
        let up = |at: &u32| Some(self.parent[*at as usize]).filter(|parent| *parent != member);
        let mut cycle: Vec<u32> = std::iter::successors(Some(member), up).collect();
        let first =
            (0..cycle.len()).min_by_key(|i| (times::begin(self.span(cycle[*i])), cycle[*i]));
        cycle.rotate_left(first.unwrap_or(0));
        self.parent[cycle[0] as usize] = NONE;
        self.cycles.push(cycle);
    }

    fn find_children(&mut self) {
        let spans = self.spans;
        let mut next = vec![0_u32; spans.len() + 1];
        for parent in self.parent.iter().filter(|parent| **parent != NONE) {
            next[*parent as usize + 1] += 1;
        }
        for at in 0..spans.len() {
            next[at + 1] += next[at];
        }
        self.first_child = next.clone();
        self.children = vec![0; next[spans.len()] as usize];
        for (at, parent) in self.parent.iter().enumerate() {
            if *parent != NONE {
                let place = &mut next[*parent as usize];
                self.children[*place as usize] = at as u32;
                *place += 1;
            }
        }
        for pair in self.first_child.windows(2) {
            let children = &mut self.children[pair[0] as usize..pair[1] as usize];
            if children.len() > 1 {
                children.sort_unstable_by_key(|at| (times::begin(&spans[*at as usize]), *at));
            }
        }
    }

    fn put_in_order(&mut self) {
        let cut = self.cycles.iter().map(|cycle| cycle[0]);
        self.order.extend_from_slice(&self.roots);
        self.order.extend_from_slice(&self.orphans);
        self.order.extend(cut);
        let mut done = 0;
        while done < self.order.len() {
            let at = self.order[done] as usize;
            let (from, to) = (self.first_child[at], self.first_child[at + 1]);
            self.order
                .extend_from_slice(&self.children[from as usize..to as usize]);
            done += 1;
        }
        debug_assert_eq!(self.order.len() + self.duplicates().len(), self.spans.len());
    }
}
