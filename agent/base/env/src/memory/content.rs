use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use super::Keep;

const PAGE: usize = 4096;
/// Number of bytes that a disk writes atomically.
const SECTOR: usize = 512;

/// A comparison with this page is fast in a debug build too, unlike a loop over the bytes.
static ZEROS: [u8; PAGE] = [0; PAGE];

type Pages = BTreeMap<u64, Arc<[u8; PAGE]>>;

/// The content of one file in two versions: as seen by readers, and as stored on the medium.
///
/// Pages that are the same in both are shared. Pages of zeros are not stored.
#[derive(Default)]
pub(super) struct Content {
    live: Pages,
    live_len: u64,
    durable: Pages,
    durable_len: u64,
    /// Pages that may differ between `live` and `durable`.
    dirty: BTreeSet<u64>,
    /// Offset of a byte that the medium cannot read.
    pub(super) unreadable: Option<u64>,
}

impl Content {
    pub(super) fn len(&self) -> u64 {
        self.live_len
    }

    /// Returns a durable copy of the visible content, including unsynced writes.
    pub(super) fn copy(&self) -> Self {
        Self {
            live: self.live.clone(),
            live_len: self.live_len,
            durable: self.live.clone(),
            durable_len: self.live_len,
            ..Self::default()
        }
    }

    pub(super) fn has_unreadable_byte(&self, offset: u64, len: usize) -> bool {
        let range = offset..offset + len as u64;
        self.unreadable.is_some_and(|at| range.contains(&at))
    }

    #[cfg(test)]
    pub(super) fn has_no_pages(&self) -> bool {
        self.live.is_empty() && self.durable.is_empty()
    }

    pub(super) fn read(&self, buffer: &mut [u8], offset: u64) -> usize {
        let end = self
            .live_len
            .min(offset.saturating_add(buffer.len() as u64));
        let wanted = usize::try_from(end.saturating_sub(offset)).unwrap_or(0);
        let mut done = 0;
        while done < wanted {
            let (page, at, count) = locate(offset + done as u64, wanted - done);
            let target = &mut buffer[done..done + count];
            match self.live.get(&page) {
                Some(bytes) => target.copy_from_slice(&bytes[at..at + count]),
                None => target.fill(0),
            }
            done += count;
        }
        wanted
    }

    pub(super) fn write(&mut self, data: &[u8], offset: u64) {
        if self.has_unreadable_byte(offset, data.len()) {
            self.unreadable = None;
        }

        let mut done = 0;
        while done < data.len() {
            let (page, at, count) = locate(offset + done as u64, data.len() - done);
            let source = &data[done..done + count];
            done += count;
            if !self.live.contains_key(&page) && source == &ZEROS[..count] {
                continue;
            }
            let bytes = self.live.entry(page).or_insert_with(|| Arc::new([0; PAGE]));
            Arc::make_mut(bytes)[at..at + count].copy_from_slice(source);
            self.dirty.insert(page);
        }
        self.live_len = self.live_len.max(offset + data.len() as u64);
    }

    pub(super) fn set_len(&mut self, len: u64) {
        if len < self.live_len {
            let (page, at, _) = locate(len, PAGE);
            if at > 0
                && let Some(bytes) = self.live.get_mut(&page)
            {
                Arc::make_mut(bytes)[at..].fill(0);
                self.dirty.insert(page);
            }
            let first_removed = page + u64::from(at > 0);
            for page in self.live.split_off(&first_removed).into_keys() {
                self.dirty.insert(page);
            }
        }
        self.live_len = len;
    }

    pub(super) fn sync(&mut self) {
        for page in std::mem::take(&mut self.dirty) {
            match self.live.get(&page) {
                Some(bytes) => self.durable.insert(page, bytes.clone()),
                None => self.durable.remove(&page),
            };
        }
        self.durable_len = self.live_len;
    }

    /// Simulates a failed sync: nothing is written, and the pages count as clean afterwards.
    pub(super) fn fail_sync(&mut self) {
        self.dirty.clear();
    }

    /// Drops the clean pages from the cache, so that readers see the medium's content.
    pub(super) fn evict(&mut self) {
        self.live.retain(|page, bytes| {
            if self.dirty.contains(page) {
                return true;
            }
            let stored = self.durable.get(page);
            stored.inspect(|stored| bytes.clone_from(stored)).is_some()
        });
    }

    pub(super) fn crash(&mut self, keep: Keep<'_>) {
        match keep {
            Keep::Everything => return,
            Keep::Nothing => {}
            Keep::Torn(random) => {
                let sectors: Vec<(u64, usize)> = self
                    .dirty
                    .iter()
                    .flat_map(|page| (0..PAGE).step_by(SECTOR).map(move |at| (*page, at)))
                    .collect();
                // Disks mostly write in order, so in half of the cases a prefix of the sectors survives. Otherwise random sectors
                // survive.
                let first = (random.below(2) == 0).then(|| random.below(sectors.len() as u64 + 1));
                for (number, (page, at)) in (0_u64..).zip(sectors) {
                    if first.map_or_else(|| random.below(2) == 0, |first| number < first) {
                        self.keep_sector(page, at);
                    }
                }
                if random.below(2) == 0 {
                    self.durable_len = self.live_len;
                }
            }
        }

        self.dirty.clear();
        self.live = self.durable.clone();
        self.live_len = self.durable_len;
        // Discard surviving sectors beyond the surviving file length, because a file system never shows them.
        let len = self.live_len;
        self.live_len = u64::MAX;
        self.set_len(len);
        self.sync();
    }

    fn keep_sector(&mut self, page: u64, at: usize) {
        let range = at..at + SECTOR;
        let target = self
            .durable
            .entry(page)
            .or_insert_with(|| Arc::new([0; PAGE]));
        match self.live.get(&page) {
            Some(bytes) => {
                Arc::make_mut(target)[range.clone()].copy_from_slice(&bytes[range]);
            }
            None => Arc::make_mut(target)[range].fill(0),
        }
    }

    pub(super) fn corrupt(&mut self, offset: u64) -> io::Result<()> {
        if offset >= self.live_len {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let (page, at, _) = locate(offset, 1);
        for pages in [&mut self.live, &mut self.durable] {
            let bytes = pages.entry(page).or_insert_with(|| Arc::new([0; PAGE]));
            let byte = &mut Arc::make_mut(bytes)[at];
            *byte = !*byte;
        }
        Ok(())
    }
}

/// Returns the page of `offset`, the position in it, and how many of `wanted` bytes are in that page.
fn locate(offset: u64, wanted: usize) -> (u64, usize, usize) {
    let page = offset / PAGE as u64;
    let at = (offset % PAGE as u64) as usize;
    (page, at, wanted.min(PAGE - at))
}
