//! [`Rights`]: what a file grants to users other than its owner, by its mode and, on Linux, by its
//! POSIX access control list.
//!
//! ```text
//! list:   version: u32 = 2, then entries, sorted by tag and id
//! entry:  tag: u16, permissions: u16, id: u32     all little-endian
//! ```
//!
//! The kernel gives a user the entry with their id, or else those of their groups, or else the one
//! for others. So an entry can deny access as well as grant it. Nothing here knows who is in which
//! group, so every result holds for any membership.
//!
//! In a user namespace, every id that is not mapped reads as [`NO_ID`], which cannot be written. A
//! new file can get such an entry only from the default list of its directory.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::ffi::CStr;
use std::fs::{File, Metadata, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;

use crate::error::retry::twice;
use crate::io::dir::owner::Owner;
use crate::sys::{read_acl, write_acl};

const ACCESS: &CStr = c"system.posix_acl_access";
const DEFAULT: &CStr = c"system.posix_acl_default";
const VERSION: [u8; 4] = 2_u32.to_le_bytes();
const ENTRY_BYTES: usize = 8;
const OWNER: u16 = 1;
const NAMED_USER: u16 = 2;
const OWNING_GROUP: u16 = 4;
const NAMED_GROUP: u16 = 8;
const MASK: u16 = 16;
const OTHERS: u16 = 32;
const NO_ID: Id = u32::MAX as Id;

/// A user's or a group's id. An unmapped one is [`NO_ID`] plus the position of its entry, so that
/// an entry which denies access is not lost in the next one.
pub(crate) type Id = u64;

pub(crate) const READ: u32 = 4;
pub(crate) const WRITE: u32 = 2;
pub(crate) const ENTER: u32 = 1;
const ALL: u32 = 7;

/// The permissions, from 0 to 7, of each class of users.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Rights {
    /// The id of the owning group.
    gid: u32,
    group: u32,
    others: u32,
    users: BTreeMap<Id, u32>,
    groups: BTreeMap<Id, u32>,
    /// Limits all but `others`. Only a list has one.
    mask: Option<u32>,
}

/// What [`Rights::apply`] has done.
#[derive(Clone, Copy, Debug)]
pub(super) struct Applied {
    pub(super) is_changed: bool,
    /// False if the file has got narrower rights.
    pub(super) is_exact: bool,
}

impl Rights {
    /// The rights of a file of the group `gid` that has this mode and no list.
    pub(crate) fn of_mode(mode: u32, gid: u32) -> Rights {
        let (users, groups) = Default::default();
        Rights { gid, group: mode >> 3 & ALL, others: mode & ALL, users, groups, mask: None }
    }

    /// The rights of the file at `path`, which has the metadata `found`. If its list cannot be
    /// read, only its owner has any, because the list may deny what the mode grants. Fails only if
    /// the file is gone.
    pub(crate) fn of(path: &Path, found: &Metadata) -> io::Result<Rights> {
        let gid = Owner::of(path, found).group;
        match Rights::read(path, found.mode(), gid) {
            Err(error) if error.kind() != ErrorKind::NotFound => Ok(Rights::of_mode(0, gid)),
            read => read,
        }
    }

    /// The rights of the file at `path`, which has this mode and this group.
    pub(super) fn read(path: &Path, mode: u32, gid: u32) -> io::Result<Rights> {
        let mut rights = Rights::of_mode(mode, gid);
        // One failure of a disk must not narrow a file for good.
        let list = twice(|| read_acl(path, ACCESS))?.unwrap_or_default();
        let (entries, _) =
            list.strip_prefix(&VERSION).unwrap_or_default().as_chunks::<ENTRY_BYTES>();
        for (position, entry) in (1..).zip(entries) {
            let granted = u32::from(entry[2]) & ALL;
            let id = match u32::from_le_bytes([entry[4], entry[5], entry[6], entry[7]]).into() {
                NO_ID => NO_ID + position,
                id => id,
            };
            match u16::from_le_bytes([entry[0], entry[1]]) {
                NAMED_USER => _ = rights.users.insert(id, granted),
                NAMED_GROUP => _ = rights.groups.insert(id, granted),
                OWNING_GROUP => rights.group = granted,
                MASK => rights.mask = Some(granted),
                _ => {}
            }
        }
        Ok(rights)
    }

    pub(crate) fn has_list(&self) -> bool {
        self.mask.is_some()
    }

    pub(crate) fn gid(&self) -> u32 {
        self.gid
    }

    /// The low six bits of the file's mode.
    pub(crate) fn mode(&self) -> u32 {
        self.mask.unwrap_or(self.group) << 3 | self.others
    }

    pub(crate) fn admits_others(&self) -> bool {
        self.others != 0
    }

    /// Whether `user` can write, at least as a member of the right group.
    pub(crate) fn may_write(&self, user: Id) -> bool {
        let own = self.map(|granted| granted);
        own.users.get(&user).unwrap_or(&own.most_of_unnamed()) & WRITE != 0
    }

    /// The users whose own entry lets them write.
    pub(crate) fn named_writers(&self) -> Vec<Id> {
        self.users.keys().copied().filter(|user| self.may_write(*user)).collect()
    }

    /// Whether each user and each group but root's that can write to `old` can write to this, which
    /// has the same owning group.
    pub(crate) fn has_writers_of(&self, old: &Rights) -> bool {
        let (own, old) = (self.map(|granted| granted & WRITE), old.map(|granted| granted & WRITE));
        let keeps_group = |(id, granted)| own.groups.get(id).unwrap_or(&own.others) >= granted;
        (old.gid == 0 || own.group >= old.group)
            && old.groups.iter().all(keeps_group)
            && old.named_writers().into_iter().all(|user| own.may_write(user))
    }

    /// What every user may do.
    pub(crate) fn of_everybody(&self) -> u32 {
        let own = self.map(|granted| granted);
        own.users.values().fold(own.least_of_unnamed(), |all, it| all & it)
    }

    /// Replaces the permissions that each entry really has, after the mask.
    fn map(&self, change: impl Fn(u32) -> u32) -> Rights {
        let mask = self.mask.unwrap_or(ALL);
        let named = |entries: &BTreeMap<Id, u32>| {
            entries.iter().map(|(&id, granted)| (id, change(granted & mask))).collect()
        };
        let new = Rights {
            group: change(self.group & mask),
            others: change(self.others),
            users: named(&self.users),
            groups: named(&self.groups),
            ..*self
        };
        new.with_fitting_mask()
    }

    /// All permissions for those who have `permission`, and none for the rest.
    pub(crate) fn admitting(&self, permission: u32) -> Rights {
        self.map(|granted| if granted & permission == 0 { 0 } else { ALL })
    }

    /// What `mode` leaves of these. As in the kernel, its group bits limit every entry of a list.
    pub(crate) fn limited(&self, mode: u32) -> Rights {
        let others = self.others & mode;
        Rights { others, ..self.map(|granted| granted & mode >> 3) }.with_fitting_mask()
    }

    /// For a directory whose files have these rights.
    pub(crate) fn entering(&self) -> Rights {
        self.map(|granted| if granted == 0 { 0 } else { granted | ENTER })
    }

    /// Without the access that nobody has chosen. If others have none, the owner has chosen all of
    /// it. An entry is a choice too, and so is a group that may write although others may not: the
    /// service may have its access only through that.
    pub(crate) fn closed(&self) -> Rights {
        if !self.admits_others() {
            return self.clone();
        }
        let own = self.map(|granted| granted);
        let group = if own.group & !own.others & WRITE == 0 { 0 } else { own.group };
        Rights { group, others: 0, ..own }.with_fitting_mask()
    }

    /// The same entries, of which the unmapped ones match none that is read from a file. They may
    /// stand for other users than those at the same positions of another list.
    pub(crate) fn unmatched(&self) -> Rights {
        let change = |entries: &BTreeMap<Id, u32>| {
            let moved = |id| if id > NO_ID { id + NO_ID } else { id };
            entries.iter().map(|(&id, &granted)| (moved(id), granted)).collect()
        };
        Rights { users: change(&self.users), groups: change(&self.groups), ..*self }
    }

    /// The same entries for a file that is given to the group `gid`.
    pub(crate) fn owned_by(self, gid: u32) -> Rights {
        Rights { gid, ..self }
    }

    /// These rights for a file of the group `gid`, in which an entry keeps those of the old group.
    pub(super) fn naming_group(&self, gid: u32) -> Rights {
        if gid == self.gid {
            return self.clone();
        }
        let mut new = self.map(|granted| granted);
        let least = new.least_of_unnamed();
        let old = new.group | new.groups.remove(&self.gid.into()).unwrap_or(0);
        new.group = new.groups.remove(&gid.into()).unwrap_or(least);
        // Without the entry, a member would be among the others, or in another group.
        if old != new.others || old & !new.least_of_unnamed() != 0 {
            new.groups.insert(self.gid.into(), old);
        }
        new.owned_by(gid).with_fitting_mask()
    }

    /// These rights for a file of the group `gid`. With another group, a user may move between the
    /// classes "group" and "others", so both get only what both had.
    pub(crate) fn for_group(&self, gid: u32) -> Rights {
        if gid == self.gid || self.groups.contains_key(&gid.into()) {
            return self.naming_group(gid);
        }
        let own = self.map(|granted| granted);
        let (group, others) = (own.least_of_unnamed(), own.group & own.others);
        Rights { gid, group, others, ..own }.with_fitting_mask()
    }

    /// These rights, and an entry that grants `user` at least `granted`, unless everybody has that.
    pub(crate) fn with_user(&self, user: Id, granted: u32) -> Rights {
        if granted & !self.of_everybody() == 0 {
            return self.clone();
        }
        let mut new = self.map(|granted| granted);
        *new.users.entry(user).or_default() |= granted;
        new.with_fitting_mask()
    }

    /// The most that a mode alone can grant without granting more than these.
    pub(super) fn without_list(&self) -> Rights {
        let own = self.map(|granted| granted);
        let group = own.users.values().fold(own.group, |all, it| all & it);
        let others = own.users.values().chain(own.groups.values()).fold(own.others, |a, it| a & it);
        Rights::of_mode(group << 3 | others, self.gid)
    }

    /// What both grant. If `limit` takes nothing away, the result is exactly `self`.
    pub(crate) fn within(&self, limit: &Rights) -> Rights {
        let own = self.map(|granted| granted);
        let limit = limit.for_group(self.gid).map(|granted| granted);
        let (own_least, least) = (own.least_of_unnamed(), limit.least_of_unnamed());
        let mut new = own.clone();
        new.group &= limit.group;
        new.others &= limit.others;
        for (id, granted) in &mut new.groups {
            *granted &= limit.groups.get(id).unwrap_or(&least);
        }
        for (id, granted) in &mut new.users {
            *granted &= limit.users.get(id).unwrap_or(&least);
        }
        // An entry that only the limit has is taken over if it would make a difference. Groups come
        // first, because their entries decide what a user gets without one.
        let differs = |new: &Rights, allowed: u32| {
            new.most_of_unnamed() & !allowed != 0
                || own_least & allowed & !new.least_of_unnamed() != 0
        };
        for (&id, &allowed) in &limit.groups {
            if differs(&new, allowed) {
                new.groups.entry(id).or_insert(own_least & allowed);
            }
        }
        for (&id, &allowed) in &limit.users {
            if differs(&new, allowed) {
                new.users.entry(id).or_insert(own_least & allowed);
            }
        }
        // An entry that the limit lacks must not deny its user what a group of theirs still has.
        let (new_least, new_most) = (new.least_of_unnamed(), new.most_of_unnamed());
        new.users.retain(|id, granted| {
            let Some(had) = own.users.get(id) else { return true };
            let is_needless = new_most & !had == 0 && *granted & !new_least == 0;
            limit.users.contains_key(id) || granted == had || !is_needless
        });
        let new = new.with_fitting_mask();
        if new == own { self.clone() } else { new }
    }

    /// What a user without an entry gets at least, if the mask limits nothing.
    fn least_of_unnamed(&self) -> u32 {
        self.groups.values().fold(self.group & self.others, |all, it| all & it)
    }

    /// What such a user gets at most.
    fn most_of_unnamed(&self) -> u32 {
        self.groups.values().fold(self.group | self.others, |any, it| any | it)
    }

    /// Sets a mask that limits nothing, or none if no entry needs a list. It includes the rights of
    /// others, because Linux ignores a list whose mask is empty, even its entries that deny access.
    fn with_fitting_mask(self) -> Rights {
        let mask = self.users.values().fold(self.most_of_unnamed(), |any, it| any | it);
        let is_list = !self.users.is_empty() || !self.groups.is_empty();
        Rights { mask: is_list.then_some(mask), ..self }
    }

    /// Gives these rights to `file`, which is at `path`, in place of any list that it has. The
    /// owner's bits and the special ones come from `mode`. If the file cannot get the list, it
    /// keeps its own if that can grant exactly `fallback`, and else gets what a mode safely can.
    pub(super) fn apply(
        &self,
        file: &File,
        path: &Path,
        mode: u32,
        fallback: &Rights,
    ) -> io::Result<Applied> {
        let found = file.metadata()?;
        let old = Rights::read(path, found.mode(), self.gid).ok();
        // A file may have inherited a list from its directory.
        let may_have_list = old.as_ref().is_none_or(Rights::has_list);
        let private = mode & 0o7700;
        let mut mode = private | self.mode();
        let mut applied = Applied { is_changed: false, is_exact: true };
        if (self.has_list() || may_have_list) && old.as_ref() != Some(self) {
            // A list that a mode can express removes the old one, and sets the mode in one step.
            match write_acl(file, ACCESS, &self.encode(mode)) {
                Ok(()) => applied.is_changed = true,
                Err(_) if old.is_some_and(|old| old.differs_only_in_mode(fallback)) => {
                    mode = private | fallback.mode();
                    applied.is_exact = self == fallback;
                }
                // The group bits would become the mask of the list that stays.
                Err(error) if may_have_list && error.kind() != ErrorKind::Unsupported => {
                    mode = private;
                    applied.is_exact = false;
                }
                Err(_) => {
                    mode = private | self.without_list().mode();
                    applied.is_exact = !self.has_list();
                }
            }
        }
        // A file system without modes, such as FAT, shows every file as a program.
        let compared = if found.is_dir() { 0o7777 } else { 0o7666 };
        if (mode ^ found.mode()) & compared != 0 {
            file.set_permissions(Permissions::from_mode(mode))?;
            applied.is_changed = true;
        }
        Ok(applied)
    }

    /// Whether this list would grant what `other` does, if its file had the mode of that.
    fn differs_only_in_mode(self, other: &Rights) -> bool {
        let changed = Rights { mask: other.mask, others: other.others, ..self };
        other.has_list() && changed.map(|granted| granted) == other.map(|granted| granted)
    }

    fn encode(&self, mode: u32) -> Vec<u8> {
        let mut list = VERSION.to_vec();
        let mut add = |tag: u16, granted: u32, id: Id| {
            list.extend(tag.to_le_bytes());
            list.extend((granted as u16).to_le_bytes());
            list.extend(u32::try_from(id).unwrap_or(u32::MAX).to_le_bytes());
        };
        add(OWNER, mode >> 6 & ALL, NO_ID);
        self.users.iter().for_each(|(&id, &granted)| add(NAMED_USER, granted, id));
        add(OWNING_GROUP, self.group, NO_ID);
        self.groups.iter().for_each(|(&id, &granted)| add(NAMED_GROUP, granted, id));
        self.mask.into_iter().for_each(|mask| add(MASK, mask, NO_ID));
        add(OTHERS, self.others, NO_ID);
        list
    }
}

/// The list that a directory passes on to its new files, if it has one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct DefaultList(Option<Vec<u8>>);

impl DefaultList {
    pub(crate) fn of(dir: &Path) -> DefaultList {
        DefaultList(read_acl(dir, DEFAULT).ok().flatten())
    }

    pub(crate) fn exists(&self) -> bool {
        self.0.is_some()
    }

    /// Gives the directory `dir`, which is at `path`, this list or none. Returns whether that was a
    /// change.
    pub(crate) fn apply(&self, dir: &File, path: &Path) -> io::Result<bool> {
        let differs = DefaultList::of(path) != *self;
        if differs {
            // A list without entries removes the old one.
            write_acl(dir, DEFAULT, self.0.as_deref().unwrap_or(&VERSION))?;
        }
        Ok(differs)
    }
}
