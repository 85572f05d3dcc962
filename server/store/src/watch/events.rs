//! The events of one response.

use std::sync::Arc;

use super::event::{EventRef, WatchEvent};
use super::large::View;
use crate::{HasValues, Value};

/// The events of one response, in order. There is at least one.
#[derive(Clone, Debug)]
pub struct Events(pub(super) Source);

#[derive(Clone, Debug)]
pub(super) enum Source {
    List(Vec<Arc<WatchEvent>>),
    Large(Box<View>),
}

impl Events {
    /// Returns copies of the events, which share their keys and values with the originals.
    pub fn iter(&self) -> impl Iterator<Item = WatchEvent> + Send {
        let (list, view) = self.parts();
        let of_view = view.into_iter().flat_map(|view| {
            view.iter()
                .map(|(_, record, previous)| WatchEvent::new(record, previous, view.values()))
        });
        list.iter().map(|event| WatchEvent::clone(event)).chain(of_view)
    }

    /// Iterates over the events without copying them.
    pub fn iter_borrowed(&self) -> impl Iterator<Item = EventRef<'_>> {
        let (list, view) = self.parts();
        let of_view = view.into_iter().flat_map(View::iter);
        let of_view = of_view.map(|(_, record, previous)| EventRef::new(record, previous));
        list.iter().map(|event| EventRef::from(&**event)).chain(of_view)
    }

    /// Whether all values are in memory, so that [`Self::iter_borrowed`] has their bytes.
    pub fn is_loaded(&self) -> bool {
        self.iter_borrowed().all(|event| event.is_loaded())
    }

    fn parts(&self) -> (&[Arc<WatchEvent>], Option<&View>) {
        match &self.0 {
            Source::List(list) => (list, None),
            Source::Large(view) => (&[], Some(view)),
        }
    }

    /// Keeps the first events, up to about `max_bytes` but at least one event, and returns the
    /// remaining events, if any.
    pub fn split_off(&mut self, max_bytes: usize) -> Option<Events> {
        let mut bytes = 0;
        let fits = |event: &EventRef<'_>| {
            bytes += event.bytes();
            bytes <= max_bytes
        };
        let count = self.iter_borrowed().take_while(fits).count().max(1);
        Some(Events(match &mut self.0 {
            Source::List(list) => {
                Source::List(Some(list.split_off(count)).filter(|rest| !rest.is_empty())?)
            }
            Source::Large(view) => {
                let (position, ..) = view.iter().nth(count)?;
                Source::Large(Box::new(view.split_off(position)))
            }
        }))
    }

    /// The approximate size of the memory that the events keep alive, in bytes.
    pub(super) fn bytes(&self) -> usize {
        match &self.0 {
            Source::List(list) => list.iter().map(|event| event.bytes()).sum(),
            Source::Large(view) => view.kept_bytes(),
        }
    }

    /// The memory to attribute to this response if its events refer to a large revision, whose
    /// changes are stored once for all watches: the revision's size in bytes, divided by the number
    /// of responses that now refer to it. `None` if the response has its own list of events.
    pub fn share_of_large_revision(&self) -> Option<usize> {
        self.parts().1.map(|view| view.kept_bytes() / view.holders())
    }
}

/// Events are shared between watches. Loading an event's value from a file makes a private copy of
/// the event, so [split](Events::split_off) a large response before loading it.
impl HasValues for Events {
    fn for_each_value(&mut self, visit: &mut dyn FnMut(&mut Value)) {
        if matches!(self.0, Source::Large(_)) && !self.is_loaded() {
            self.0 = Source::List(self.iter().map(Arc::new).collect());
        }
        let Source::List(list) = &mut self.0 else { return };
        for event in list.iter_mut().filter(|event| !EventRef::from(&***event).is_loaded()) {
            Arc::make_mut(event).for_each_value(visit);
        }
    }
}

impl PartialEq for Events {
    fn eq(&self, other: &Events) -> bool {
        self.iter_borrowed().eq(other.iter_borrowed())
    }
}

impl Eq for Events {}
