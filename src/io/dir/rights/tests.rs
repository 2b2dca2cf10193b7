use proptest::collection::btree_map;
use proptest::prelude::*;
use proptest::test_runner::{Config, RngSeed};

use super::*;

/// Users and groups have the ids below this.
const IDS: u32 = 3;

/// What POSIX grants to `user`, whose groups are the bits of `member_of`.
fn granted(rights: &Rights, user: u32, member_of: u32) -> u32 {
    let mask = rights.mask.unwrap_or(ALL);
    if let Some(own) = rights.users.get(&user.into()) {
        return own & mask;
    }
    let gid = Id::from(rights.gid);
    let groups = rights.groups.iter().chain([(&gid, &rights.group)]);
    let matching = groups.filter(|(id, _)| member_of >> **id & 1 == 1);
    matching.map(|(_, it)| it & mask).reduce(|any, it| any | it).unwrap_or(rights.others)
}

fn any_rights() -> impl Strategy<Value = Rights> {
    let named = || btree_map(0..Id::from(IDS), 0..=ALL, 0..3);
    (0..IDS, 0..0o100_u32, named(), named(), 0..=ALL).prop_map(
        |(gid, mode, users, groups, mask)| {
            let mask = (users.len() + groups.len() > 0).then_some(mask);
            Rights { users, groups, mask, ..Rights::of_mode(mode, gid) }
        },
    )
}

proptest! {
    #![proptest_config(Config { cases: 2000, rng_seed: RngSeed::Fixed(1), ..Config::default() })]

    #[test]
    fn nobody_gains_by_a_limit_or_by_another_group(own in any_rights(), limit in any_rights()) {
        let (both, moved) = (own.within(&limit), own.for_group(limit.gid));
        let named = own.naming_group(limit.gid);
        for user in 0..=IDS {
            for member_of in 0..1 << IDS {
                let of = |rights: &Rights| granted(rights, user, member_of);
                prop_assert_eq!(of(&both) & !(of(&own) & of(&limit)), 0);
                prop_assert_eq!(of(&moved) & !of(&own), 0);
                prop_assert_eq!(own.of_everybody() & !of(&own), 0);
                for narrower in [&named, &own.without_list(), &own.limited(limit.mode())] {
                    prop_assert_eq!(of(narrower) & !of(&own), 0);
                }
                prop_assert_eq!(of(&own.closed()) & !of(&own), 0);
                if member_of >> own.gid & 1 == 1 {
                    prop_assert_eq!(of(&named), of(&own));
                }
            }
        }
        prop_assert_eq!(&own.within(&own), &own);
        prop_assert_eq!(&own.within(&Rights::of_mode(0o777, limit.gid)), &own);
    }
}

#[test]
fn another_group_gets_only_what_both_the_group_and_others_had() {
    for (mode, expected) in [(0o750, 0o700), (0o705, 0o700), (0o775, 0o755)] {
        assert_eq!(Rights::of_mode(mode, 1).for_group(2), Rights::of_mode(expected, 2));
    }
}

#[test]
fn a_file_of_an_operator_limits_nobody_whom_its_list_names() {
    let state = Rights::of_mode(0o660, 1);
    let repaired = state.naming_group(2).with_user(7, 6);
    assert_eq!(state.within(&repaired), state);
    assert_eq!(repaired.for_group(1).within(&state), state);
}

#[test]
fn only_the_owner_has_access_to_a_file_that_cannot_hold_its_list() {
    let file = tempfile::NamedTempFile::new().unwrap();
    // No file system holds a list of this length.
    let users = (5000..15_000).map(|user| (user, 0)).collect();
    let rights = Rights { users, ..Rights::of_mode(0o644, 0) }.with_fitting_mask();
    file.as_file().set_permissions(Permissions::from_mode(0o644)).unwrap();
    assert!(rights.apply(file.as_file(), file.path(), 0o644, &rights).unwrap().is_changed);
    assert_eq!(file.as_file().metadata().unwrap().mode() & 0o777, 0o600);
}
