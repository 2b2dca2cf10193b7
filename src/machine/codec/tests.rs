//! Values that must be refused or repaired, and changes of types.

mod generated;
mod recursive;

use std::collections::HashMap;
use std::net::SocketAddr;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Value, json};

use super::*;

/// Returns the stored bytes and what they load as, or the error's text.
fn stored<T: Serialize + DeserializeOwned>(value: &T) -> Result<(Vec<u8>, T), String> {
    let mut bytes = Vec::new();
    store_command(value, &mut bytes, usize::MAX, true).map_err(|error| error.to_string())?;
    let loaded = load_command(&bytes, true).unwrap();
    Ok((bytes, loaded.value))
}

#[track_caller]
fn assert_fails<T>(outcome: Result<T, String>, text: &str) {
    let error = outcome.err().expect("an error");
    assert!(error.contains(text), "{error}");
}

/// The bytes without the mark of a checked value, which is their only difference from `earlier`.
fn unmarked(mut bytes: Vec<u8>, earlier: &[u8]) -> Vec<u8> {
    if let Some(at) = bytes.iter().zip(earlier).position(|(new, old)| new != old)
        && let [0xdf, 0, 0, 0, length @ ..16, ..] = bytes[at..]
    {
        bytes.splice(at..at + 5, [0x80 | length]);
    }
    bytes
}

fn yes() -> bool {
    true
}

fn or_none<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<u32>, D::Error> {
    Ok(u8::deserialize(deserializer).ok().map(u32::from))
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
enum Untagged {
    Deposit { to: u8 },
    Refund { to: u8 },
    Transfer { from: u8, to: u8 },
    Small(u8),
    Large(u64),
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type")]
enum Tagged {
    User {
        #[serde(skip_deserializing)]
        logins: u8,
        #[serde(default = "yes", skip_serializing_if = "std::ops::Not::not")]
        may_log_in: bool,
    },
    Lenient {
        #[serde(deserialize_with = "or_none")]
        logins: Option<u32>,
    },
    Untagged {
        inner: Untagged,
    },
    Wide {
        number: u128,
    },
    Peer {
        address: Option<SocketAddr>,
        nested: Option<Option<Option<u8>>>,
        json: Option<Value>,
    },
}

#[test]
fn a_value_that_comes_back_changed_is_refused_with_its_path() {
    let user = |may_log_in| Tagged::User { logins: 7, may_log_in };
    let inside = |inner| vec![user(true), Tagged::Untagged { inner }];
    for (values, text) in [
        (vec![user(false)], "changed at $[*](User).may_log_in"),
        (vec![user(true), user(false)], "changed at $[*](User).may_log_in"),
        (
            vec![user(true), Tagged::Lenient { logins: Some(300) }],
            "changed at $[*](Lenient).logins",
        ),
        (inside(Untagged::Transfer { from: 1, to: 2 }), "changed at $[*](Untagged).inner.from"),
        (inside(Untagged::Large(1)), "changed at $[*](Untagged).inner"),
        // Serde's buffer for such enums cannot return this type, whatever the encoding is.
        (vec![user(true), Tagged::Wide { number: 1 }], "u128 is not supported at $[1]"),
    ] {
        assert_fails(stored(&values), text);
    }
    assert_fails(stored(&Untagged::Transfer { from: 1, to: 2 }), "changed at $.from");
    assert_fails(stored(&Untagged::Refund { to: 2 }), "another variant");
    stored(&std::borrow::Cow::Borrowed("owned when it is read")).unwrap();
}

#[test]
fn nested_options_nulls_and_addresses_come_back_and_only_they_need_a_prefix() {
    for address in [None, "192.0.2.1:631".parse().ok(), "[2001:db8::1]:1".parse().ok()] {
        for nested in [None, Some(None), Some(Some(None)), Some(Some(Some(1)))] {
            for json in [None, Some(Value::Null), Some(json!([null]))] {
                let is_plain = address.is_none()
                    && matches!(nested, None | Some(Some(Some(_))))
                    && json != Some(Value::Null);
                let values = vec![Tagged::Peer { address, nested, json }];
                let (bytes, back) = stored(&values).unwrap();
                assert_eq!(back, values);
                let plain = rmp_serde::to_vec_named(&values).unwrap();
                assert_eq!(unmarked(bytes, &plain) == plain, is_plain);
            }
        }
    }
}

#[test]
fn a_wide_number_comes_back_from_an_enum_with_a_tag_and_content() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    #[serde(tag = "type", content = "content")]
    enum Adjacent {
        Wide { number: u128 },
    }

    let value = Adjacent::Wide { number: u128::MAX };
    assert_eq!(stored(&value).unwrap().1, value);
}

/// The types of a program that opens what another one has stored.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Shop {
    #[serde(alias = "items")]
    articles: Vec<Article>,
    events: Vec<Event>,
    flat: HashMap<String, Flat>,
    #[serde(skip_deserializing)]
    cache: Option<Article>,
    #[serde(skip)]
    _index: u8,
    #[serde(skip_serializing)]
    _retired: u8,
    total: u128,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Article {
    price: u8,
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "type")]
enum Event {
    Sold { why: u8 },
    Returned {},
    Closed,
    Added { ware: Article },
}

#[derive(Serialize, Deserialize)]
struct Flat {
    #[serde(flatten)]
    offer: Offer,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Offer {
    article: Article,
}

fn load_shop(value: &Value, refuses_loss: bool) -> Result<bool, String> {
    let loaded = load_command::<Shop>(&rmp_serde::to_vec(value).unwrap(), refuses_loss);
    loaded.map(|loaded| loaded.is_made_up).map_err(|fault| fault.to_string())
}

#[test]
fn a_field_that_would_be_lost_is_named_wherever_it_is() {
    let events = json!([{"type": "Sold", "why": 1}, {"type": "Returned", "why": 1}]);
    for (value, field) in [
        (json!({"refunds": []}), "$.refunds"),
        (json!({"_index": 1}), "$._index"),
        (json!({"cache": {"price": 1}, "articles": [{}, {"tax": 1}]}), "$.articles[*].tax"),
        (json!({"items": [{"price": 1, "tax": 1}]}), "$.items[*].tax"),
        (json!({"flat": {"key": {"article": {"tax": 1}}}}), "$.flat[*].article.tax"),
        (json!({"flat": {"key": {"articel": {}}}}), "$.flat[*].articel"),
        (json!({"events": events}), "$.events[*](Returned).why"),
        (json!({"events": [{"type": "Closed", "why": 1}]}), "$.events[*](Closed).why"),
        (json!({"events": [{"type": "Added", "ware": {"tax": 1}}]}), "$.events[*](Added).ware.tax"),
    ] {
        assert_fails(load_shop(&value, true), &format!("the stored field {field}"));
        load_shop(&value, false).unwrap();
    }
}

#[test]
fn the_mark_of_a_checked_value_is_plain_messagepack() {
    let flat = || Flat { offer: Offer::default() };
    let fields = b"\xa7article\x81\xa5price\x00";
    let (bytes, _) = stored(&[flat(), flat()]).unwrap();
    let marked = b"\xa7article\xdf\0\0\0\x01\xa5price\x00";
    assert_eq!(bytes, [b"\x92\x81", &marked[..], b"\x81", fields].concat());
    rmp_serde::from_slice::<[Flat; 2]>(&bytes).unwrap();
    let mut unchecked = Vec::new();
    store_command(&flat(), &mut unchecked, usize::MAX, false).unwrap();
    assert_eq!(unchecked, [b"\x81", &fields[..]].concat());
}

#[test]
fn aliases_and_retired_fields_load_and_each_default_is_noticed() {
    let whole = json!({"articles": [{"price": 1}], "events": [], "flat": {}, "cache": {"price": 1},
        "_retired": 1, "total": 5});
    assert_eq!(load_shop(&whole, true), Ok(false));
    for (field, value) in [("articles", json!([{"price": 1}, {}])), ("flat", json!({"key": {}}))] {
        let mut partial = whole.clone();
        partial[field] = value;
        assert_eq!(load_shop(&partial, true), Ok(true));
    }
    load_shop(&json!({"items": [{"price": 1}]}), true).unwrap();
    assert_fails(load_shop(&json!({"total": -5}), false), "at $.total");
}

#[test]
fn an_untagged_command_that_was_stored_unchecked_is_replayed_as_it_was_applied() {
    let bytes = rmp_serde::to_vec_named(&Untagged::Transfer { from: 1, to: 2 }).unwrap();
    assert_eq!(load_command::<Untagged>(&bytes, true).unwrap().value, Untagged::Deposit { to: 2 });
}

#[test]
fn a_field_of_another_untagged_variant_loads_and_one_beside_that_enum_is_refused() {
    let load = |value: Value| {
        let loaded = load_command::<Vec<Tagged>>(&rmp_serde::to_vec(&[value]).unwrap(), true);
        loaded.map(|loaded| loaded.value).map_err(|fault| fault.to_string())
    };
    let inner = json!({"from": 1, "to": 2});
    let deposit = Tagged::Untagged { inner: Untagged::Deposit { to: 2 } };
    assert_eq!(load(json!({"type": "Untagged", "inner": inner})), Ok(vec![deposit]));
    assert_fails(load(json!({"type": "Untagged", "inner": inner, "why": 1})), "(Untagged).why");
}

#[test]
fn a_command_has_up_to_128_levels_and_may_borrow_while_it_is_decoded() {
    #[derive(Serialize, Deserialize)]
    struct Borrowing(#[serde(deserialize_with = "borrow")] String, Value);

    fn borrow<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
        <&str>::deserialize(deserializer).map(str::to_owned)
    }

    let nested =
        |depth| Borrowing(String::new(), (1..depth).fold(0.into(), |it, _| vec![it].into()));
    stored(&nested(128)).unwrap();
    assert_fails(stored(&nested(129)), "nested too deeply");
    assert_fails(stored(&nested(1000)), "nested too deeply");
}
