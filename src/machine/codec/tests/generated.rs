//! Generated values of many types: none may raise a false alarm, and no change may go unnoticed.

use std::collections::{BTreeSet, BinaryHeap, HashSet, VecDeque};
use std::ffi::CString;
use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use super::*;
use crate::format::machine::Encoding;
use crate::machine::codec::outline::mix;

#[derive(Serialize, Deserialize)]
enum Any {
    Unit,
    Numbers(u8, i16, u32, i64, f32, f64),
    Texts { letter: char, text: String, bytes: CString, array: [u8; 3] },
    Sets(HashSet<Key>, BTreeSet<u16>, BinaryHeap<u8>),
    List(VecDeque<Any>),
    Map(HashMap<String, Any>),
    Keyed(HashMap<Key, Option<Any>>),
    Reversed(#[serde(serialize_with = "reversed")] Vec<u16>),
    Json(Value),
    Skipping(Box<Skipping>),
    Internal(Box<Internal>),
    Adjacent(Box<Adjacent>),
    Either(Box<Either>),
    Flattened(Box<Flattened>),
}

#[derive(PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Key {
    id: u64,
    #[serde(skip_deserializing)]
    hits: u8,
}

#[derive(Serialize, Deserialize)]
struct Skipping {
    #[serde(skip)]
    _never: u8,
    #[serde(skip_serializing, default)]
    _unwritten: u8,
    #[serde(skip_deserializing)]
    unread: Option<Any>,
    #[serde(skip_deserializing, default = "random_time")]
    started: Duration,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    optional: Option<Any>,
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "type")]
enum Internal {
    Reads {
        value: Option<Any>,
    },
    Ignores {
        #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
        value: Option<Any>,
    },
    Wraps(Skipping),
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "type", content = "content")]
enum Adjacent {
    Reads { id: u64, hits: Option<u8> },
    Ignores(Key),
}

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum Either {
    Number(i64),
    Text(String),
    Key(Key),
    Fields { value: Any },
}

#[derive(Serialize, Deserialize)]
struct Flattened {
    #[serde(flatten)]
    skipping: Skipping,
    open: Open,
}

#[derive(Serialize, Deserialize)]
struct Open {
    id: u8,
    #[serde(flatten)]
    rest: HashMap<String, Any>,
}

#[derive(Serialize, Deserialize)]
struct Marker;

#[derive(Serialize, Deserialize)]
#[serde(rename = "_ExtStruct")]
struct Extension((i8, CString));

/// The types that serde cannot buffer stay at the top.
#[derive(Serialize, Deserialize)]
struct Top(Any, u128, i128, SocketAddr, Marker, Extension);

fn reversed<S: serde::Serializer>(numbers: &[u16], serializer: S) -> Result<S::Ok, S::Error> {
    // Like a hand-written set, this has no known length and comes back in another order.
    serializer.collect_seq(numbers.iter().rev().skip_while(|_| false))
}

fn random_time() -> Duration {
    Duration::from_nanos(RandomState::new().hash_one(0))
}

struct Generator(u64);

impl Generator {
    fn below(&mut self, bound: u64) -> u64 {
        self.0 += 1;
        mix(mix(0, self.0), 0) % bound
    }

    /// A number of any width and sign.
    fn number(&mut self) -> u64 {
        let number = self.below(u64::MAX) >> self.below(64);
        if self.below(4) == 0 { !number } else { number }
    }

    fn text(&mut self) -> String {
        match self.below(200) {
            0 => "x".repeat(70_000),
            choice @ 1..60 => ["type", "value", "unread", "hits"][choice as usize % 4].to_owned(),
            _ => "é".repeat(self.number() as usize % 150),
        }
    }

    fn many<T, C: FromIterator<T>>(&mut self, most: u64, one: impl Fn(&mut Self) -> T) -> C {
        (0..self.below(most + 1)).map(|_| one(self)).collect()
    }

    fn key(&mut self) -> Key {
        Key { id: self.below(u64::MAX), hits: self.below(3) as u8 }
    }

    fn maybe(&mut self, depth: u8) -> Option<Any> {
        if self.below(3) == 0 { None } else { Some(self.any(depth)) }
    }

    fn skipping(&mut self, depth: u8) -> Skipping {
        Skipping {
            _never: 1,
            _unwritten: 1,
            unread: self.maybe(depth),
            started: Duration::from_nanos(self.number()),
            optional: self.maybe(depth),
        }
    }

    fn leaf(&mut self) -> Any {
        let n = self.number();
        let float = [f64::NAN, -0.0, f64::INFINITY, f64::from_bits(n)][self.below(4) as usize];
        match self.below(11) {
            0 => Any::Unit,
            1 => Any::Numbers(n as u8, n as i16, n as u32, n as i64, float as f32, float),
            2 => {
                let bytes = CString::new(self.text()).unwrap();
                Any::Texts { letter: 'é', text: self.text(), bytes, array: [n as u8; 3] }
            }
            3 => Any::Sets(
                self.many(5, Self::key),
                self.many(20, |it| it.number() as u16),
                self.many(20, |it| it.number() as u8),
            ),
            4 => Any::Reversed(self.many(20, |it| it.number() as u16)),
            5 => Any::Json(json!({ self.text(): [null, n, n as i64, 0.5, {}], "flag": true })),
            6 => Any::Adjacent(Box::new(Adjacent::Reads { id: n, hits: Some(1) })),
            7 => Any::Adjacent(Box::new(Adjacent::Ignores(self.key()))),
            8 => Any::Either(Box::new(Either::Number(n as i64))),
            9 => Any::Either(Box::new(Either::Text(self.text()))),
            _ => Any::Either(Box::new(Either::Key(self.key()))),
        }
    }

    fn any(&mut self, depth: u8) -> Any {
        let Some(depth) = depth.checked_sub(1) else { return self.leaf() };
        match self.below(11) {
            0 => Any::List(self.many(8, |it| it.any(depth))),
            1 => Any::Map(self.many(4, |it| (it.text(), it.any(depth)))),
            2 => Any::Keyed(self.many(4, |it| (it.key(), it.maybe(depth)))),
            3 => Any::Skipping(Box::new(self.skipping(depth))),
            4 => Any::Internal(Box::new(Internal::Reads { value: self.maybe(depth) })),
            5 => Any::Internal(Box::new(Internal::Ignores { value: self.maybe(depth) })),
            6 => Any::Internal(Box::new(Internal::Wraps(self.skipping(depth)))),
            7 => Any::Either(Box::new(Either::Fields { value: self.any(depth) })),
            8 => {
                let open = Open { id: 1, rest: self.many(3, |it| (it.text(), it.any(depth))) };
                Any::Flattened(Box::new(Flattened { skipping: self.skipping(depth), open }))
            }
            _ => self.leaf(),
        }
    }

    fn top(&mut self) -> Top {
        let any = Any::List(self.many(12, |it| it.any(3)));
        let wide = u128::from(self.number()) << self.below(65);
        let extension = Extension((5, CString::new(self.text()).unwrap()));
        Top(any, wide, !wide as i128, ([192, 0, 2, 1], wide as u16).into(), Marker, extension)
    }
}

fn in_chunks(bytes: &[u8], chunk_bytes: usize) -> Result<Tokens<'_>, Fault> {
    let mut chunks = bytes.chunks(chunk_bytes);
    Tokens::of_chunks(Box::new(move |buffer| {
        Ok(chunks.next().inspect(|chunk| buffer.extend_from_slice(chunk)).is_some())
    }))
}

/// Writes a snapshot, reads it back and loads it. Returns its bytes.
fn snapshot<T: Serialize + DeserializeOwned>(
    value: &T,
    encoding: Encoding,
    chunk_bytes: usize,
) -> Result<Vec<u8>, Fault> {
    let mut codec = Codec::new(Depth::STATE, encoding, true);
    let mut bytes = Vec::new();
    let written = codec.write(value, &mut |more| {
        bytes.extend_from_slice(more);
        Ok(())
    })?;
    codec.read_back(&|| in_chunks(&bytes, chunk_bytes), &written)?;
    let loaded = Codec::<T>::load(&|| in_chunks(&bytes, chunk_bytes), Depth::STATE, true)?;
    assert!(!loaded.is_made_up);
    Ok(bytes)
}

fn seeds() -> std::ops::Range<u64> {
    0..std::env::var("PROPTEST_CASES").map_or(64, |cases| cases.parse().unwrap())
}

#[test]
fn a_sound_value_is_accepted_and_has_the_bytes_that_earlier_releases_wrote_but_for_its_mark() {
    for seed in seeds() {
        let value = Generator(seed << 32).top();
        let earlier = rmp_serde::to_vec_named(&value).unwrap();
        let (command, _) = stored(&value).unwrap_or_else(|error| panic!("seed {seed}: {error}"));
        assert!(unmarked(command, &earlier) == earlier, "seed {seed}");
        let encoding = Encoding::ALL[seed as usize % 4];
        let state = snapshot(&value, encoding, 1 + seed as usize % 1000);
        let state = state.unwrap_or_else(|fault| panic!("seed {seed}: {fault}"));
        assert_eq!(
            unmarked(state, &earlier) == earlier,
            encoding == Encoding::default(),
            "seed {seed}"
        );
    }
}

#[test]
fn one_change_is_found_among_fields_that_may_change() {
    for seed in seeds() {
        let mut value = Generator(seed << 32).top();
        let with = |any, hits| {
            let changed = Any::Adjacent(Box::new(Adjacent::Reads { id: seed, hits }));
            Any::List([any, changed].into())
        };
        value.0 = with(value.0, None);
        let bytes = rmp_serde::to_vec_named(&value).unwrap();
        value.0 = with(Generator(seed << 32).top().0, Some(2));
        let mut codec = Codec::new(Depth::STATE, Encoding::default(), true);
        let written = codec.digest(&value).unwrap();
        let fault = codec.read_back(&|| Tokens::of(&bytes), &written).unwrap_err().to_string();
        assert!(
            fault.contains("$[0].List[*].Adjacent(Reads).content.hits;"),
            "seed {seed}: {fault}"
        );
    }
}

#[test]
fn a_tree_with_more_paths_than_an_outline_has_nodes_is_accepted() {
    #[derive(Serialize, Deserialize)]
    struct Tree {
        #[serde(skip_deserializing)]
        cached: Option<Duration>,
        time: Duration,
        children: Option<Box<[Tree; 2]>>,
    }

    fn tree(depth: u64) -> Tree {
        let time = Duration::from_secs(depth);
        let children = depth.checked_sub(1).map(|depth| Box::new([tree(depth), tree(depth)]));
        Tree { cached: Some(time), time, children }
    }

    assert!(!snapshot(&tree(11), Encoding::default(), 4096).unwrap().is_empty());
}
