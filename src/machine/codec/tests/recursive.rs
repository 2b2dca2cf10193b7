//! Types that can recurse without consuming any stored byte.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{assert_fails, stored};
use crate::format::machine::Encoding;
use crate::machine::codec::{Codec, Depth, Tokens, load_command, with_stack};

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Chain(Option<Box<Chain>>);

/// Has options, but no newtypes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(transparent)]
struct Bare(Option<Box<Bare>>);

/// Has newtypes, but no options, and so no values.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Loop(Box<Loop>);

/// Recurses inside serde's buffer on any value that is not a number.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
enum Term {
    Small(u8),
    Large(u64),
    Nested(Box<Term>),
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Field<T> {
    #[serde(alias = "former")]
    value: T,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Flat<T> {
    #[serde(flatten)]
    inner: Field<T>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum External<T> {
    Variant(T),
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type")]
enum Internal<T> {
    Variant(Field<T>),
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type", content = "content")]
enum Adjacent<T> {
    Variant(T),
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
enum Untagged<T> {
    Variant(Field<T>),
}

fn chain(depth: usize) -> Chain {
    (0..depth).fold(Chain(None), |inner, _| Chain(Some(Box::new(inner))))
}

/// Stores `value` as a part of each kind of command, and checks it if it is accepted.
fn stored_in_each_place<T>(value: &T) -> [Result<(), String>; 8]
where
    T: Clone + PartialEq + Serialize + DeserializeOwned,
{
    fn store<C: PartialEq + Serialize + DeserializeOwned>(command: C) -> Result<(), String> {
        stored(&command).map(|(_, loaded)| assert!(loaded == command))
    }

    let field = || Field { value: value.clone() };
    [
        store(vec![value.clone()]),
        store(field()),
        store(Flat { inner: field() }),
        store(External::Variant(value.clone())),
        store(Internal::Variant(field())),
        store(Internal::Variant(Field { value: External::Variant(value.clone()) })),
        store(Adjacent::Variant(value.clone())),
        store(Untagged::Variant(field())),
    ]
}

#[test]
fn a_chain_of_options_is_stored_in_every_place_up_to_its_limit() {
    for depth in [0, 1, 2, 255] {
        stored_in_each_place(&chain(depth)).into_iter().for_each(Result::unwrap);
    }
    let bare = Bare(Some(Box::new(Bare(None))));
    stored_in_each_place(&bare).into_iter().for_each(Result::unwrap);
    for (depth, text) in [(256, "too many options are nested"), (1000, "nested too deeply")] {
        stored_in_each_place(&chain(depth)).into_iter().for_each(|it| assert_fails(it, text));
    }
}

#[test]
fn a_snapshot_with_a_chain_is_refused_in_the_plain_encoding_and_stored_in_the_next() {
    let state = (Field { value: chain(2) }, Internal::Variant(Field { value: chain(255) }));
    let is_stored = |marks_some| {
        let encoding = Encoding { marks_some, is_readable: false };
        let (mut codec, mut bytes) = (Codec::new(Depth::STATE, encoding, true), Vec::new());
        let mut sink = |part: &[u8]| {
            bytes.extend_from_slice(part);
            Ok(())
        };
        let written = codec.write(&state, &mut sink).unwrap();
        codec.read_back(&|| Tokens::of(&bytes[..]), &written).is_ok()
    };
    assert_eq!([false, true].map(is_stored), [false, true]);
}

#[test]
fn a_recursive_untagged_enum_that_changes_its_variant_is_refused_in_every_place() {
    stored_in_each_place(&Term::Large(1000)).into_iter().for_each(Result::unwrap);
    for outcome in stored_in_each_place(&Term::Large(1)) {
        assert_fails(outcome, "comes back changed");
    }
}

#[test]
fn a_chain_loads_under_an_alias_in_serdes_buffer() {
    let bytes = rmp_serde::to_vec(&json!({"type": "Variant", "former": null})).unwrap();
    let loaded = load_command::<Internal<Chain>>(&bytes, true).unwrap();
    assert_eq!(loaded.value, Internal::Variant(Field { value: chain(0) }));
}

#[test]
fn a_value_of_another_type_is_refused_as_a_command_and_as_a_state() {
    fn assert_too_deep<T: Serialize + DeserializeOwned>() {
        let load = |depth| Codec::<T>::load(&|| Tokens::of(&[7][..]), depth, true).map(drop);
        assert!(load_command::<T>(&[7], true).is_err_and(|fault| fault.is_too_deep()));
        assert!(load(Depth::SHALLOW).is_err_and(|fault| fault.is_too_deep()));
        let deep = with_stack(true, "log".as_ref(), || Ok(load(Depth::STATE))).unwrap();
        assert!(deep.is_err_and(|fault| fault.is_too_deep()));
    }

    assert_too_deep::<Chain>();
    assert_too_deep::<Bare>();
    assert_too_deep::<Option<Loop>>();
}
