//! Generated values must be accepted, and mean the same after a replay and after a snapshot.

use std::collections::{BTreeMap, HashMap};
use std::fmt::Debug;
use std::time::{Duration, SystemTime};

use fastrand::Rng;
use prost::Message;
use ringwal::machine::{Durable, StateMachine};
use rust_decimal::Decimal;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_with::json::JsonString;
use serde_with::{DisplayFromStr, TimestampSecondsWithFrac, serde_as};

trait Value: Clone + Debug + PartialEq + Serialize + DeserializeOwned + Send + Sync + 'static {}
impl<V: Clone + Debug + PartialEq + Serialize + DeserializeOwned + Send + Sync + 'static> Value
    for V
{
}

/// Serde decodes a tagged enum and a flattened struct through a buffer of its own.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
enum Row<V> {
    Plain(V),
    Tagged(Tagged<V>),
    Flattened {
        #[serde(flatten)]
        inner: Tagged<V>,
    },
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type")]
enum Tagged<V> {
    Holds { value: V },
}

trait Generated: Value {
    fn generate(rng: &mut Rng) -> Self;
}

fn row<V: Generated>(seed: u64) -> Row<V> {
    let value = V::generate(&mut Rng::with_seed(seed));
    match seed % 3 {
        0 => Row::Plain(value),
        1 => Row::Tagged(Tagged::Holds { value }),
        _ => Row::Flattened { inner: Tagged::Holds { value } },
    }
}

#[derive(Clone, Serialize, Deserialize)]
struct Rows<V>(Vec<[Row<V>; 2]>);

impl<V> Default for Rows<V> {
    fn default() -> Self {
        Rows(Vec::new())
    }
}

impl<V: Generated> StateMachine for Rows<V> {
    type Command = (u64, Row<V>);
    type Reply = ();

    /// A command has been decoded once, so the state also gets a value that never was.
    fn apply(&mut self, (seed, sent): &Self::Command) {
        self.0.push([sent.clone(), row(*seed)]);
    }
}

fn assert_served<V: Generated>() {
    let setting =
        |name, default: u64| std::env::var(name).map_or(default, |it| it.parse().unwrap());
    let first = setting("SEED", 1);
    let seeds = first..first + setting("VALUES", 300);
    let dir = tempfile::tempdir().unwrap();
    let open = || Durable::<Rows<V>>::open(dir.path()).unwrap();
    let rows = open();
    for seed in seeds.clone() {
        drop(
            rows.submit(&(seed, row(seed))).unwrap_or_else(|error| panic!("SEED={seed}: {error}")),
        );
    }
    drop(rows);
    for source in ["commands", "snapshot"] {
        let rows = open();
        let mut found = rows.read(Rows::clone).unwrap().0.into_iter();
        for seed in seeds.clone() {
            assert_eq!(
                found.next(),
                Some([row(seed), row(seed)]),
                "SEED={seed}, from the {source}"
            );
        }
        rows.close().unwrap();
    }
}

/// A number of any magnitude, and often zero.
fn number(rng: &mut Rng) -> i64 {
    if rng.u8(..8) == 0 { 0 } else { rng.i64(..) >> rng.u32(..64) }
}

fn entries<C: FromIterator<(String, i64)>>(rng: &mut Rng) -> C {
    (0..rng.u8(..8)).map(|_| (rng.char(..).to_string(), number(rng))).collect()
}

fn time(rng: &mut Rng) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_nanos(rng.u64(..1 << 62))
}

macro_rules! served {
    ($($test:ident: $value:ty = $generate:expr;)*) => {$(
        impl Generated for $value {
            fn generate(rng: &mut Rng) -> Self {
                let generate: fn(&mut Rng) -> Self = $generate;
                generate(rng)
            }
        }

        #[test]
        fn $test() {
            assert_served::<$value>();
        }
    )*};
}

served! {
    decimals_come_back: Decimal = |rng| -Decimal::new(number(rng), rng.u32(..=28));
    big_decimals_come_back: bigdecimal::BigDecimal = |rng| (number(rng), rng.i64(-30..30)).into();
    chrono_times_come_back: chrono::DateTime<chrono::Utc> = |rng| time(rng).into();
    jiff_times_come_back: jiff::Timestamp = |rng| time(rng).try_into().unwrap();
    uuids_come_back: uuid::Uuid = |rng| uuid::Uuid::from_u128(rng.u128(..));
    ulids_come_back: ulid::Ulid = |rng| rng.u128(..).into();
    ordered_maps_come_back: indexmap::IndexMap<String, i64> = entries;
    persistent_maps_come_back: rpds::HashTrieMapSync<String, i64> = entries;
    persistent_vectors_come_back: rpds::VectorSync<(String, i64)> = entries;
    protobuf_messages_come_back: Proto = |rng| Proto { id: number(rng), labels: entries(rng) };
    float_times_come_back: FloatTime = |rng| FloatTime(time(rng));
    adapted_fields_come_back: Adapted = |rng| Adapted {
        text: number(rng),
        json: entries(rng),
        pairs: entries(rng),
        patch: [None, Some(None), Some(Some(1))][rng.usize(..3)],
    };
}

#[derive(Clone, PartialEq, Message, Serialize, Deserialize)]
#[serde(into = "Vec<u8>", try_from = "Vec<u8>")]
struct Proto {
    #[prost(int64, tag = "1")]
    id: i64,
    #[prost(map = "string, int64", tag = "2")]
    labels: HashMap<String, i64>,
}

impl From<Proto> for Vec<u8> {
    fn from(message: Proto) -> Vec<u8> {
        message.encode_to_vec()
    }
}

impl TryFrom<Vec<u8>> for Proto {
    type Error = prost::DecodeError;

    fn try_from(bytes: Vec<u8>) -> Result<Proto, Self::Error> {
        Proto::decode(&*bytes)
    }
}

#[serde_as]
#[derive(Clone, Debug, Serialize, Deserialize)]
struct FloatTime(#[serde_as(as = "TimestampSecondsWithFrac<f64>")] SystemTime);

impl PartialEq for FloatTime {
    fn eq(&self, other: &FloatTime) -> bool {
        self.0.max(other.0) < self.0.min(other.0) + Duration::from_micros(10)
    }
}

#[serde_as]
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Adapted {
    #[serde_as(as = "DisplayFromStr")]
    text: i64,
    #[serde_as(as = "JsonString")]
    json: HashMap<String, i64>,
    #[serde_as(as = "Vec<(_, _)>")]
    pairs: BTreeMap<String, i64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(with = "serde_with::rust::double_option")]
    patch: Option<Option<u8>>,
}
