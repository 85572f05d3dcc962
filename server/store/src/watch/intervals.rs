//! Finds the intervals that contain a key: an interval tree.
//!
//! An AVL tree by the interval's start (then its end): the heights of siblings differ by one at
//! most. So the depth is logarithmic, whatever intervals clients choose, and the functions here can
//! recurse. Each node knows the largest end below it (Cormen et al., *Introduction to Algorithms*,
//! "Interval trees"), so a lookup visits only its results and a logarithmic number of other nodes
//! for each. Intervals of a single key are in a separate map.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

/// The exclusive end of an interval. `Never`, for no upper bound, sorts after all other ends.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum End {
    Before(Bytes),
    Never,
}

impl End {
    fn is_behind(&self, key: &[u8]) -> bool {
        match self {
            End::Before(end) => key < &end[..],
            End::Never => true,
        }
    }
}

/// The key or the range of keys that a watch covers.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum KeyRange {
    Point(Bytes),
    /// A non-empty range, with its start and its end.
    Span(Bytes, End),
}

impl KeyRange {
    /// Interprets a key and a range end as etcd does: an empty end means the key alone, and a
    /// single zero byte means no upper bound. Returns `None` if the range is empty.
    pub(crate) fn parse(key: Bytes, range_end: Bytes) -> Option<KeyRange> {
        match &range_end[..] {
            [] => Some(KeyRange::Point(key)),
            [0] => Some(KeyRange::Span(key, End::Never)),
            _ if key < range_end => Some(KeyRange::Span(key, End::Before(range_end))),
            _ => None,
        }
    }

    /// The combined length of the range's start and end, in bytes.
    pub(crate) fn len(&self) -> usize {
        match self {
            KeyRange::Point(key) | KeyRange::Span(key, End::Never) => key.len(),
            KeyRange::Span(key, End::Before(end)) => key.len() + end.len(),
        }
    }

    /// The first key of the range.
    pub(crate) fn start(&self) -> &[u8] {
        let (KeyRange::Point(start) | KeyRange::Span(start, _)) = self;
        start
    }

    /// The end of the range, in the form that [`Self::parse`] takes.
    pub(crate) fn range_end(&self) -> &[u8] {
        match self {
            KeyRange::Point(_) => &[],
            KeyRange::Span(_, End::Never) => &[0],
            KeyRange::Span(_, End::Before(end)) => end,
        }
    }

    pub(crate) fn contains(&self, key: &[u8]) -> bool {
        match self {
            KeyRange::Point(only) => only == key,
            KeyRange::Span(start, end) => &start[..] <= key && end.is_behind(key),
        }
    }
}

/// A set of (key range, `T`) pairs that can be searched for the ranges that contain a key.
#[derive(Clone, Debug)]
pub(crate) struct Intervals<T> {
    points: BTreeMap<Bytes, BTreeSet<T>>,
    root: Tree<T>,
    len: usize,
}

type Tree<T> = Option<Box<Node<T>>>;

#[derive(Clone, Debug)]
struct Node<T> {
    start: Bytes,
    end: End,
    values: BTreeSet<T>,
    /// The height of this node's subtree; 1 for a leaf.
    height: u8,
    /// The largest interval end in this node's subtree.
    max_end: End,
    left: Tree<T>,
    right: Tree<T>,
}

impl<T: Ord + Copy> Intervals<T> {
    /// Creates an empty set.
    pub(crate) fn new() -> Intervals<T> {
        Intervals { points: BTreeMap::new(), root: None, len: 0 }
    }

    /// The number of (key range, `T`) pairs in the set.
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// Adds the pair of `range` and `who`, which must not be in the set.
    pub(crate) fn insert(&mut self, range: &KeyRange, who: T) {
        let is_new = match range {
            KeyRange::Point(key) => self.points.entry(key.clone()).or_default().insert(who),
            KeyRange::Span(start, end) => insert(&mut self.root, start, end, who),
        };
        assert!(is_new, "a pair is added once");
        self.len += 1;
    }

    /// Removes the pair of `range` and `who`, which must be in the set.
    pub(crate) fn remove(&mut self, range: &KeyRange, who: T) {
        let was_there = match range {
            KeyRange::Point(key) => {
                let at_key = self.points.get_mut(key);
                let was_there = at_key.is_some_and(|at_key| at_key.remove(&who));
                if self.points.get(key).is_some_and(BTreeSet::is_empty) {
                    self.points.remove(key);
                }
                was_there
            }
            KeyRange::Span(start, end) => remove(&mut self.root, start, end, who),
        };
        assert!(was_there, "only what was added is taken out");
        self.len -= 1;
    }

    /// Calls `found` with the `T` of each key range that contains `key`, in no particular order.
    pub(crate) fn for_each_at(&self, key: &[u8], found: &mut impl FnMut(T)) {
        for &who in self.points.get(key).into_iter().flatten() {
            found(who);
        }
        visit(self.root.as_deref(), key, found);
    }
}

fn visit<T: Copy>(tree: Option<&Node<T>>, key: &[u8], found: &mut impl FnMut(T)) {
    let Some(node) = tree else { return };
    if !node.max_end.is_behind(key) {
        return;
    }
    visit(node.left.as_deref(), key, found);
    // If this interval begins after the key, so do all intervals to its right.
    if key < &node.start[..] {
        return;
    }
    if node.end.is_behind(key) {
        node.values.iter().for_each(|&who| found(who));
    }
    visit(node.right.as_deref(), key, found);
}

fn insert<T: Ord>(tree: &mut Tree<T>, start: &Bytes, end: &End, who: T) -> bool {
    let Some(node) = tree else {
        *tree = Some(Box::new(Node {
            start: start.clone(),
            end: end.clone(),
            values: BTreeSet::from([who]),
            height: 1,
            max_end: end.clone(),
            left: None,
            right: None,
        }));
        return true;
    };
    let is_new = match (start, end).cmp(&(&node.start, &node.end)) {
        Ordering::Equal => return node.values.insert(who),
        Ordering::Less => insert(&mut node.left, start, end, who),
        Ordering::Greater => insert(&mut node.right, start, end, who),
    };
    balance(tree);
    is_new
}

fn remove<T: Ord>(tree: &mut Tree<T>, start: &Bytes, end: &End, who: T) -> bool {
    let Some(node) = tree else { return false };
    let was_there = match (start, end).cmp(&(&node.start, &node.end)) {
        Ordering::Less => remove(&mut node.left, start, end, who),
        Ordering::Greater => remove(&mut node.right, start, end, who),
        Ordering::Equal => {
            let was_there = node.values.remove(&who);
            if !node.values.is_empty() {
                return was_there;
            }
            let left = node.left.take();
            let mut right = node.right.take();
            *tree = match take_first(&mut right) {
                Some(mut next) => {
                    (next.left, next.right) = (left, right);
                    Some(next)
                }
                None => left,
            };
            was_there
        }
    };
    balance(tree);
    was_there
}

/// Removes the first node of a tree, and returns it.
fn take_first<T>(tree: &mut Tree<T>) -> Tree<T> {
    let node = tree.as_mut()?;
    if node.left.is_some() {
        let first = take_first(&mut node.left);
        balance(tree);
        return first;
    }
    let right = node.right.take();
    std::mem::replace(tree, right)
}

/// Restores the balance after one of the subtrees has become higher or lower by one.
fn balance<T>(tree: &mut Tree<T>) {
    let Some(node) = tree else { return };
    let left = height(node.left.as_deref());
    let right = height(node.right.as_deref());
    if left > right + 1 {
        // A rotation moves the inner grandchild to the other side, so if that is the higher
        // grandchild, a double rotation is needed.
        if node
            .left
            .as_ref()
            .is_some_and(|child| height(child.right.as_deref()) > height(child.left.as_deref()))
        {
            rotate_left(&mut node.left);
        }
        rotate_right(tree);
    } else if right > left + 1 {
        if node
            .right
            .as_ref()
            .is_some_and(|child| height(child.left.as_deref()) > height(child.right.as_deref()))
        {
            rotate_right(&mut node.right);
        }
        rotate_left(tree);
    } else {
        node.update();
    }
}

fn height<T>(tree: Option<&Node<T>>) -> u8 {
    tree.map_or(0, |node| node.height)
}

fn rotate_right<T>(tree: &mut Tree<T>) {
    let Some(mut node) = tree.take() else { return };
    let mut top = node.left.take().expect("what rises is there");
    node.left = top.right.take();
    node.update();
    top.right = Some(node);
    top.update();
    *tree = Some(top);
}

fn rotate_left<T>(tree: &mut Tree<T>) {
    let Some(mut node) = tree.take() else { return };
    let mut top = node.right.take().expect("what rises is there");
    node.right = top.left.take();
    node.update();
    top.left = Some(node);
    top.update();
    *tree = Some(top);
}

impl<T> Node<T> {
    /// Recomputes `height` and `max_end` from the node's children.
    fn update(&mut self) {
        self.height = height(self.left.as_deref()).max(height(self.right.as_deref())) + 1;
        let below = [&self.left, &self.right].into_iter().flatten().map(|child| &child.max_end);
        self.max_end = below.chain([&self.end]).max().expect("its own end").clone();
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn range() -> impl Strategy<Value = KeyRange> {
        let key = || proptest::collection::vec(0..4_u8, 0..4);
        (key(), key())
            .prop_filter_map("empty", |(key, end)| KeyRange::parse(key.into(), end.into()))
    }

    /// Checks the balance and the `max_end` of every node, and returns the tree's height.
    fn check<T>(tree: Option<&Node<T>>) -> u8 {
        let Some(node) = tree else { return 0 };
        let left = check(node.left.as_deref());
        let right = check(node.right.as_deref());
        assert!(left.abs_diff(right) <= 1, "{left} and {right}: it is balanced");
        let ends = [&node.left, &node.right].into_iter().flatten().map(|child| &child.max_end);
        assert_eq!(Some(&node.max_end), ends.chain([&node.end]).max());
        assert_eq!(node.height, left.max(right) + 1);
        node.height
    }

    proptest! {
        /// Compares the interval tree with a linear search of a list.
        #[test]
        fn interval_lookup_matches_a_linear_search(
            steps in proptest::collection::vec((any::<bool>(), range(), 0..4_u8), 1..80),
            keys in proptest::collection::vec(proptest::collection::vec(0..4_u8, 0..5), 1..20),
        ) {
            let mut list: BTreeSet<(KeyRange, u8)> = BTreeSet::new();
            let mut intervals = Intervals::new();
            for (adds, range, who) in steps {
                let is_there = list.contains(&(range.clone(), who));
                if adds && !is_there {
                    intervals.insert(&range, who);
                    list.insert((range, who));
                } else if !adds && is_there {
                    intervals.remove(&range, who);
                    list.remove(&(range, who));
                }
                check(intervals.root.as_deref());
            }
            prop_assert_eq!(intervals.len(), list.len());
            for key in keys {
                let mut found = Vec::new();
                intervals.for_each_at(&key, &mut |who| found.push(who));
                found.sort_unstable();
                let containing = list.iter().filter(|(range, _)| range.contains(&key));
                let mut expected: Vec<u8> = containing.map(|&(_, who)| who).collect();
                expected.sort_unstable();
                prop_assert_eq!(found, expected);
            }
        }
    }

    #[test]
    fn interval_tree_depth_is_logarithmic() {
        let range = |number: u32| {
            let [key, end] =
                ["/", "0"].map(|last| Bytes::from(format!("/registry/{number:08}{last}")));
            KeyRange::parse(key, end).expect("not empty")
        };
        let mut intervals = Intervals::new();
        for number in 0..10_000 {
            intervals.insert(&range(number), 0_u8);
        }
        // An AVL tree of height 19 has at least 10,945 nodes.
        assert!(check(intervals.root.as_deref()) <= 18);
        for number in (0..10_000).filter(|number| number % 100 != 0) {
            intervals.remove(&range(number), 0_u8);
            if number % 100 == 99 {
                check(intervals.root.as_deref());
            }
        }
        assert!(intervals.len() == 100 && check(intervals.root.as_deref()) <= 9);
    }
}
