//! An interval tree over byte strings. The key-value store and `quorate-etcd` use it to find the watches on a key.
//!
//! It is an AVL tree that is ordered by the starts of the intervals. Each node also has the greatest end in its subtree, so a
//! search skips the subtrees that end before the key or start after it. A search visits O(log n) nodes for each result, and
//! O(log n) if there is none. Clients choose the intervals, so these bounds do not depend on their shapes or their order.
//!
//! This crate is internal, and its API may change in any release.

use bytes::Bytes;
use std::cmp::Ordering;
use std::hash::{Hash, Hasher};

/// A half-open interval of keys. It is empty unless its start is before its end.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Interval {
    start: Bytes,
    end: End,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
enum End {
    Excluded(Bytes),
    Unbounded,
}

impl End {
    fn is_after(&self, key: &[u8]) -> bool {
        match self {
            End::Excluded(end) => *key < end[..],
            End::Unbounded => true,
        }
    }
}

impl Interval {
    /// The keys from `start` on that are before `end`, if there is one.
    pub fn new(start: Bytes, end: Option<Bytes>) -> Self {
        let end = end.map_or(End::Unbounded, End::Excluded);
        Interval { start, end }
    }

    /// Whether `key` is in the interval.
    pub fn contains(&self, key: &[u8]) -> bool {
        self.start[..] <= *key && self.end.is_after(key)
    }

    /// Whether some key in the interval starts with `prefix`.
    pub fn overlaps_prefix(&self, prefix: &[u8]) -> bool {
        let first = prefix.max(&self.start[..]);
        first.starts_with(prefix) && self.end.is_after(first)
    }
}

/// A set of pairs of an interval and an id. Trees with the same pairs are equal, whatever their shapes.
#[derive(Clone, Debug)]
pub struct IntervalTree<Id>(Option<Box<Node<Id>>>);

#[derive(Clone, Debug)]
struct Node<Id> {
    interval: Interval,
    id: Id,
    /// The greatest end in this subtree.
    end_max: End,
    height: u8,
    /// The heights of the two differ by at most one.
    children: [IntervalTree<Id>; 2],
}

const LEFT: usize = 0;
const RIGHT: usize = 1;

impl<Id: Copy + Ord> IntervalTree<Id> {
    /// Adds a pair, unless the tree has it.
    pub fn insert(&mut self, interval: Interval, id: Id) {
        let Some(node) = &mut self.0 else {
            self.0 = Some(Box::new(Node {
                end_max: interval.end.clone(),
                interval,
                id,
                height: 1,
                children: Default::default(),
            }));
            return;
        };
        if let Some(side) = node.side_of(&interval, id) {
            node.children[side].insert(interval, id);
            self.rebalance();
        }
    }

    /// Removes a pair, if the tree has it.
    pub fn remove(&mut self, interval: &Interval, id: Id) {
        let Some(node) = &mut self.0 else { return };
        if let Some(side) = node.side_of(interval, id) {
            node.children[side].remove(interval, id);
        } else if let Some(successor) = node.children[RIGHT].pop_first() {
            (node.interval, node.id) = successor;
        } else {
            self.0 = node.children[LEFT].0.take();
        }
        self.rebalance();
    }

    /// The ids of the intervals that contain `key`, in the order of their pairs. So equal trees give equal results, which
    /// the model of `quorate-etcd` needs when it merges equal states.
    pub fn containing(&self, key: &[u8]) -> impl Iterator<Item = Id> {
        let visited = self.search(key);
        visited.filter_map(|node| node.interval.contains(key).then_some(node.id))
    }

    /// The nodes that a search for `key` visits, in ascending order.
    fn search(&self, key: &[u8]) -> impl Iterator<Item = &Node<Id>> {
        let (mut next, mut ancestors) = (self.reaching(key), Vec::new());
        std::iter::from_fn(move || {
            while let Some(node) = next {
                ancestors.push(node);
                next = node.children[LEFT].reaching(key);
            }
            let node = ancestors.pop()?;
            if node.interval.start[..] <= *key {
                next = node.children[RIGHT].reaching(key);
            }
            Some(node)
        })
    }

    /// The root, if some interval ends after `key`.
    fn reaching(&self, key: &[u8]) -> Option<&Node<Id>> {
        self.0.as_deref().filter(|node| node.end_max.is_after(key))
    }

    fn pop_first(&mut self) -> Option<(Interval, Id)> {
        if let Some(first) = self.0.as_mut()?.children[LEFT].pop_first() {
            self.rebalance();
            return Some(first);
        }
        let mut node = self.0.take()?;
        self.0 = node.children[RIGHT].0.take();
        Some((node.interval, node.id))
    }

    fn height(&self) -> u8 {
        self.0.as_ref().map_or(0, |node| node.height)
    }

    /// Restores the root's invariants after the height of a subtree has changed by at most one.
    fn rebalance(&mut self) {
        let Some(node) = &mut self.0 else { return };
        let Some(side) = node.taller_side(2) else {
            return node.update();
        };
        let child = &mut node.children[side];
        if child.0.as_ref().and_then(|it| it.taller_side(1)) == Some(1 - side) {
            child.rotate(1 - side);
        }
        self.rotate(side);
    }

    /// Makes the child on `side` the root.
    fn rotate(&mut self, side: usize) {
        let child = self.0.as_mut().and_then(|it| it.children[side].0.take());
        let (Some(mut root), Some(mut child)) = (self.0.take(), child) else {
            unreachable!("the taller side of a node has a child");
        };
        root.children[side].0 = child.children[1 - side].0.take();
        root.update();
        child.children[1 - side].0 = Some(root);
        child.update();
        self.0 = Some(child);
    }

    /// All pairs in ascending order.
    fn pairs(&self) -> Vec<(&Interval, Id)> {
        let Some(node) = &self.0 else {
            return Vec::new();
        };
        let mut pairs = node.children[LEFT].pairs();
        pairs.push((&node.interval, node.id));
        pairs.extend(node.children[RIGHT].pairs());
        pairs
    }
}

impl<Id: Copy + Ord> Node<Id> {
    /// The subtree in which a pair belongs; `None` for this node's own pair.
    fn side_of(&self, interval: &Interval, id: Id) -> Option<usize> {
        match (interval, id).cmp(&(&self.interval, self.id)) {
            Ordering::Less => Some(LEFT),
            Ordering::Equal => None,
            Ordering::Greater => Some(RIGHT),
        }
    }

    /// The side whose height exceeds that of the other by at least `margin`.
    fn taller_side(&self, margin: u8) -> Option<usize> {
        let height = |side: usize| self.children[side].height();
        (LEFT..=RIGHT).find(|&side| height(side) >= height(1 - side) + margin)
    }

    /// Computes the height and the greatest end from the children.
    fn update(&mut self) {
        let [left, right] = &self.children;
        self.height = 1 + left.height().max(right.height());
        let ends = left.0.iter().chain(&right.0).map(|child| &child.end_max);
        self.end_max = ends.fold(&self.interval.end, Ord::max).clone();
    }
}

impl<Id> Default for IntervalTree<Id> {
    fn default() -> Self {
        IntervalTree(None)
    }
}

impl<Id: Copy + Ord> PartialEq for IntervalTree<Id> {
    fn eq(&self, other: &Self) -> bool {
        self.pairs() == other.pairs()
    }
}

impl<Id: Copy + Ord> Eq for IntervalTree<Id> {}

impl<Id: Copy + Ord + Hash> Hash for IntervalTree<Id> {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.pairs().hash(hasher);
    }
}

#[cfg(test)]
mod tests;
