//! Queues that return their memory.

use std::collections::VecDeque;
use std::ops::Index;

use crate::buf::free_pages;

const PAGE_ITEMS: usize = 1024;
/// The list of pages is not shrunk while its capacity is at most this.
const PAGES_KEPT: usize = 64;

/// Shrinks a queue that is less than a quarter full, unless its capacity is at most `kept` items.
pub(crate) fn shrink_queue<T>(queue: &mut VecDeque<T>, kept: usize) {
    if queue.capacity() > kept && queue.len() < queue.capacity() / 4 {
        queue.shrink_to(queue.len() * 2);
    }
}

/// A FIFO queue that never moves its items, and returns emptied pages to the system.
#[derive(Debug)]
pub(crate) struct PagedQueue<T> {
    /// All but the last are full.
    pages: VecDeque<Vec<T>>,
    /// An emptied page, so that a queue of a steady length makes no system calls.
    spare: Option<Vec<T>>,
    /// The position of the front in the first page.
    front: usize,
    len: usize,
}

impl<T> Default for PagedQueue<T> {
    fn default() -> PagedQueue<T> {
        PagedQueue { pages: VecDeque::new(), spare: None, front: 0, len: 0 }
    }
}

impl<T: Copy> PagedQueue<T> {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn front(&self) -> Option<&T> {
        self.pages.front()?.get(self.front)
    }

    pub(crate) fn push_back(&mut self, item: T) {
        match self.pages.back_mut().filter(|last| last.len() < PAGE_ITEMS) {
            Some(last) => last.push(item),
            None => {
                let mut page = self.spare.take().unwrap_or_else(|| Vec::with_capacity(PAGE_ITEMS));
                page.push(item);
                self.pages.push_back(page);
            }
        }
        self.len += 1;
    }

    /// Removes the front. The queue must not be empty.
    pub(crate) fn pop_front(&mut self) {
        self.len = self.len.checked_sub(1).expect("the caller has seen the front");
        self.front = (self.front + 1) % PAGE_ITEMS;
        if self.front == 0 {
            let mut page = self.pages.pop_front().expect("the front was in a page");
            page.clear();
            if let Some(surplus) = self.spare.replace(page) {
                free_pages(surplus);
            }
            shrink_queue(&mut self.pages, PAGES_KEPT);
        }
    }

    /// The number of items at the front that satisfy `is_before`, which no later item may satisfy.
    pub(crate) fn partition_point(&self, is_before: impl Fn(&T) -> bool) -> usize {
        let (mut low, mut high) = (0, self.len);
        while low < high {
            let middle = low.midpoint(high);
            if is_before(&self[middle]) { low = middle + 1 } else { high = middle }
        }
        low
    }
}

impl<T> Index<usize> for PagedQueue<T> {
    type Output = T;

    fn index(&self, index: usize) -> &T {
        let at = self.front + index;
        &self.pages[at / PAGE_ITEMS][at % PAGE_ITEMS]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn items_keep_their_order_across_pages_and_emptied_pages_are_freed() {
        let (mut queue, mut model) = (PagedQueue::default(), VecDeque::new());
        for count in [1, PAGE_ITEMS - 1, PAGE_ITEMS, 3 * PAGE_ITEMS + 7] {
            for item in 0..count {
                queue.push_back(item);
                model.push_back(item);
            }
            while let Some(last) = model.back() {
                assert_eq!((queue.front(), &queue[queue.len() - 1]), (model.front(), last));
                for bound in [0, last / 2, *last, last + 1] {
                    let is_before = |item: &usize| *item < bound;
                    assert_eq!(queue.partition_point(is_before), model.partition_point(is_before));
                }
                queue.pop_front();
                model.pop_front();
            }
            assert_eq!((queue.len(), queue.front()), (0, None));
            assert!(queue.pages.len() <= 1);
        }
    }
}
